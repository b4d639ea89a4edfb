package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/moldtape/moldtape/store"
)

// A hold forbids the deletion of a recording. It must also protect the copies in the bucket, which another machine may prune.
// Such a prune knows only the holds in the uploaded audit logs. So `moldtape hold` and `moldtape release` upload the log at
// once, and report success only if the bucket then shows the change.

// UploadHold is Upload after a hold or a release of a local recording. It returns nil only if
// each bucket with segments of the recording then shows the same state. To find that out, it
// reads the buckets as a prune does.
func UploadHold(ctx context.Context, v *store.View) error {
	a := v.Archive()
	// The directories are collected both before and after the upload, because an upload to a mistyped URL makes the manifest
	// forget the right bucket.
	dirs := map[string][]string{}
	addUploadedDirs(dirs, v)
	if err := UploadLog(ctx, a); err != nil {
		return err
	}
	addUploadedDirs(dirs, v)
	holds := v.Protection().Holds
	o := clientOf(a).opts                // the options with which the archive reaches its bucket
	o.Names = []string{v.Ref().String()} // Only this recording is needed from the bucket.
	for _, url := range slices.Sorted(maps.Keys(dirs)) {
		if err := checkHeld(url, o, dirs[url], holds); err != nil {
			return err
		}
	}
	return nil
}

// UploadLog is Upload for a new line of the audit log that the bucket must get, such as the hold of a date.
// So it fails if the archive has a bucket, but was opened without Options.URL.
func UploadLog(ctx context.Context, a *store.Archive) error {
	if c := clientOf(a); c == nil || a.Uploads() && c.opts.URL == "" {
		return errors.New("this command has no --config that names the bucket")
	}
	return Upload(ctx, a, nil)
}

// addUploadedDirs adds the directories of the copies on which a recording relies, by the
// URL of their bucket.
func addUploadedDirs(dirs map[string][]string, v *store.View) {
	reliesOnUploads := v.Archive().Uploads()
	for f := range v.Files() {
		isOnlyInBucket := f.State == store.Moved
		if isOnlyInBucket || f.State == store.Uploaded && reliesOnUploads {
			dirs[f.Upload.URL] = append(dirs[f.Upload.URL], path.Dir(f.Upload.Key))
		}
	}
}

// checkHeld checks the recordings of a bucket that have segments in one of dirs. They must have
// the wanted holds, and none at all if none is wanted.
func checkHeld(url string, o Options, dirs []string, wanted store.Holds) error {
	c, err := openBackend(url, o)
	if err != nil {
		return err
	}
	defer c.archive.Close()
	// c shows the bucket as an archive, whose holds come from the uploaded audit logs.
	for _, v := range c.views.Views() {
		// A part is the directory into which one archive has uploaded its segments of the recording.
		isOurs := slices.ContainsFunc(c.partsOf(v), func(p *part) bool { return slices.Contains(dirs, p.dir) })
		switch holds := v.Protection().Holds; {
		case !isOurs:
		case len(holds.With(wanted...)) > len(holds):
			return fmt.Errorf("%s has segments of it as %v, and lacks a hold for them", url, v.Ref())
		case len(wanted) == 0 && len(holds) > 0:
			return fmt.Errorf("%s has segments of it as %v, and still shows the hold for %s", url, v.Ref(), holds.Describe(v.Ref().String()))
		}
	}
	return nil
}
