package importer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// This file finds the files that the arguments name. A vendor's folder, or a pattern of the
// shell, also has checksums, manifests and empty files. They are skipped with a note.

// findFiles sets im.files.
func (im *importer) findFiles(ctx context.Context, names []string) error {
	if i := slices.Index(names, "-"); i >= 0 && slices.Contains(names[i+1:], "-") {
		return UsageError("- means stdin, which can be read only once")
	}
	for _, name := range names {
		if err := im.addArgument(ctx, name); err != nil {
			return err
		}
	}
	for _, f := range im.files {
		if err := im.setFormat(f); err != nil {
			return err
		}
	}
	im.skipOtherFiles()
	if len(im.files) == 0 {
		return UsageError(joinSome(names, 3, ", ") + ": the format is unknown, or there is no data; want --format pcap, pcapng, binaryfile or ndjson")
	}
	return nil
}

// addArgument adds stdin, a pipe, a file, or all files in a folder and its subfolders.
func (im *importer) addArgument(ctx context.Context, name string) error {
	if name == "-" {
		return im.spool(ctx, name, im.Stdin)
	}
	info, err := os.Stat(name)
	if err != nil {
		return err
	}
	switch {
	case info.IsDir():
		// With the separator, the folder itself may be a symbolic link.
		return filepath.WalkDir(name+string(filepath.Separator), im.addEntry)
	case info.Mode().IsRegular():
		im.files = append(im.files, fileOf(name, info))
		return nil
	}
	pipe, err := os.Open(name)
	if err != nil {
		return err
	}
	defer pipe.Close()
	return im.spool(ctx, name, pipe)
}

func (im *importer) addEntry(path string, entry fs.DirEntry, err error) error {
	if err != nil {
		return err
	}
	if entry.IsDir() {
		return nil
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		im.report.Skipped = append(im.report.Skipped, path)
		return nil
	}
	f := fileOf(path, info)
	f.inFolder = true
	im.files = append(im.files, f)
	return nil
}

// setFormat leaves the format empty if f is to be skipped.
func (im *importer) setFormat(f *file) error {
	isAlone := len(im.files) == 1
	head, err := f.head()
	isDamaged := errors.Is(err, capfile.ErrCompressed)
	if err != nil && !isDamaged {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	f.Format = formatOf(f.Name, head)
	switch {
	case len(head) == 0 && !isDamaged && !isAlone:
		f.Format = ""
	case im.Format != "" && (isAlone || f.Format != "" || !im.Format.HasFrames()):
		f.Format = im.Format // Its first bytes show a capture file, but not every message file.
	case f.Format == "" && isDamaged:
		f.Format = capfile.Pcap // It may be one, so reading it must report the damage.
	}
	return nil
}

// skipOtherFiles also skips the message files in a folder of capture files, such as the logs of an archive.
func (im *importer) skipOtherFiles() {
	hasCaptures := slices.ContainsFunc(im.files, func(f *file) bool { return f.Format.HasFrames() })
	im.files = slices.DeleteFunc(im.files, func(f *file) bool {
		isOther := f.Format == "" || hasCaptures && f.inFolder && !f.Format.HasFrames()
		if isOther {
			f.close()
			im.report.Skipped = append(im.report.Skipped, f.Name)
		}
		return isOther
	})
}
