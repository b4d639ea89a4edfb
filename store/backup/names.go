package backup

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// A backup disk may have a file system such as FAT, which refuses some characters or ignores case. Two recordings could then
// end up in one folder. This file tries all new folder names before anything is copied.
//
// A target is the directory that a backup or a restore writes, also called the copy. t.dir accesses its files, and staged turns
// a path into the same path below the stage, the temporary folder in which the new files are collected.

// checkNames fails if the file system refuses or changes the name of a new recording, or treats two names as the same.
func (t *target) checkNames(refs []store.Ref) error {
	folders := map[string][]string{} // by their parent
	for _, ref := range refs {
		channel := path.Dir(ref.Dir())
		if folders[channel] == nil {
			folders[disk.RecordingsDir] = append(folders[disk.RecordingsDir], ref.Channel)
		}
		folders[channel] = append(folders[channel], path.Base(ref.Dir()))
	}
	for parent, names := range folders {
		if err := t.tryFolders(parent, names); err != nil {
			return err
		}
	}
	return nil
}

// tryFolders creates those folders of one parent that the copy lacks. It does so in the stage. It fails unless
// each then has exactly its name.
func (t *target) tryFolders(parent string, names []string) error {
	names, err := t.unlisted(parent, names)
	if err != nil {
		return err
	}
	for _, base := range names {
		name := path.Join(parent, base)
		err := t.dir.Mkdir(staged(name))
		if disk.IsBadName(err) {
			return t.nameError(name, err)
		}
		if err != nil {
			return err
		}
		if !t.dir.Missing(name) { // The copy does not list this spelling, so the name leads to the folder of another one.
			return t.nameError(name, errOtherName)
		}
	}
	// A name that the stage does not list now was changed, or has merged with another new one.
	names, err = t.unlisted(staged(parent), names)
	if err != nil || len(names) == 0 {
		return err
	}
	return t.nameError(path.Join(parent, names[0]), errOtherName)
}

// unlisted returns the names that a folder does not have with exactly that spelling.
func (t *target) unlisted(folder string, names []string) ([]string, error) {
	listed, err := t.dir.List(folder)
	return slices.DeleteFunc(names, func(name string) bool {
		_, isListed := slices.BinarySearch(listed, name)
		return isListed
	}), err
}

var errOtherName = errors.New("it takes that for another name")

func (t *target) nameError(name string, cause error) error {
	return fmt.Errorf("the file system of %s cannot hold the name %s, so nothing is copied (%w); use one such as ext4 or XFS, and not FAT, exFAT or a Windows share",
		t.dir.Root, name, cause)
}
