package disk

import (
	"context"
	"fmt"
	"path"
)

// This file lets a backup change many files of its target at once. The backup prepares the new files in another folder, and
// commits them by renaming that folder to IncomingDir. The files are then moved to their places one by one. If that is
// interrupted, whoever opens the archive next finishes it first, and so never sees segments and logs of different backups.

// MergeIncoming moves the files below IncomingDir to the same names below the root, durably. After a crash, the next call
// moves the rest.
func (d Dir) MergeIncoming() error {
	if _, err := d.FS.Stat(d.Path(IncomingDir)); err != nil {
		return nil // Nothing is to be merged, or the root cannot be read, which the caller reports.
	}
	if err := d.mergeIncoming(); err != nil {
		return fmt.Errorf("the last backup into %s is not finished: %w; run `moldtape verify` there as its owner", d.Root, err)
	}
	return nil
}

func (d Dir) mergeIncoming() error {
	lock, err := d.Lock(IncomingDir)
	if err != nil {
		return err
	}
	defer lock.Release()
	if err := d.mergeFolder("."); err != nil {
		return err
	}
	if err := d.FS.RemoveAll(d.Path(IncomingDir)); err != nil {
		return err
	}
	return d.Sync(".")
}

func (d Dir) mergeFolder(folder string) error {
	names, err := d.List(path.Join(IncomingDir, folder))
	if err != nil {
		return err
	}
	for _, base := range names {
		if err := d.mergeEntry(path.Join(folder, base)); err != nil {
			return err
		}
	}
	return d.Sync(folder)
}

// mergeEntry moves one file or folder to its place. It descends into a folder that exists there already.
func (d Dir) mergeEntry(name string) error {
	if d.IsFolder(name) {
		return d.mergeFolder(name)
	}
	incoming := path.Join(IncomingDir, name)
	// Drop renames incoming to name, unless the check finds that this would destroy a segment.
	return d.Drop(name, incoming, Copied(d.checkSupersedes(incoming, name)))
}

// checkSupersedes refuses to replace a segment with other content. The backup has compared all other files before its commit.
func (d Dir) checkSupersedes(incoming, name string) error {
	if path.Ext(name) != SegmentSuffix || d.Missing(name) {
		return nil
	}
	old, _, err := HashFile(context.Background(), d.Opener(name))
	if err != nil {
		return err
	}
	sum, _, err := HashFile(context.Background(), d.Opener(incoming))
	if err != nil || sum == old {
		return err
	}
	return fmt.Errorf("it differs from %s, so move one of them away", incoming)
}
