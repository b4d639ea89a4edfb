package disk

import (
	"fmt"
	"path"
)

// MergeIncoming moves the files below IncomingDir to the same names below the root, durably.
// After a crash, the next call moves the rest. So one rename to IncomingDir changes many files at once.
func (d Dir) MergeIncoming() error {
	if _, err := d.FS.Stat(d.Path(IncomingDir)); err != nil {
		return nil // The caller reports a root that cannot be read.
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

func (d Dir) mergeEntry(name string) error {
	if d.IsFolder(name) {
		return d.mergeFolder(name)
	}
	return d.Rename(path.Join(IncomingDir, name), name)
}
