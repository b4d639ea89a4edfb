package capture

import "github.com/cockroachdb/pebble/v2/vfs"

// PlantFS is the host's file system without syncs. A plant never loses its power, so a sync would only cost real time.
var PlantFS vfs.FS = noSyncFS{vfs.Default}

type noSyncFS struct{ vfs.FS }

// Unwrap lets the store use the locks of the host.
func (fs noSyncFS) Unwrap() vfs.FS { return fs.FS }

func (fs noSyncFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return withoutSync(fs.FS.Create(name, category))
}

func (fs noSyncFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption) (vfs.File, error) {
	return withoutSync(fs.FS.OpenReadWrite(name, category, options...))
}

func (fs noSyncFS) OpenDir(name string) (vfs.File, error) { return withoutSync(fs.FS.OpenDir(name)) }

func withoutSync(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return noSyncFile{f}, nil
}

type noSyncFile struct{ vfs.File }

func (noSyncFile) Sync() error     { return nil }
func (noSyncFile) SyncData() error { return nil }
