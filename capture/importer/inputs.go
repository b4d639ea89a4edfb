package importer

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// This file finds the files that the arguments name. A vendor's folder, or a pattern of the
// shell, also has checksums, manifests and empty files. They are skipped with a note.
//
// This is the first step of an importer, which is the state of one import. It leaves the files to read in im.files. A skipped
// file is listed in im.report.Skipped. im.leaveOut enters an unreadable one in im.unreadable, and usually as a fault in the
// report, which does not stop the import. A pipe is copied to a temporary file (im.spool).
//
// Capture files (pcap, pcapng) hold network frames; Format.HasFrames is true for them. Message files (BinaryFILE, ndjson) hold
// only messages, which may lack numbers, and are then numbered on from one file to the next.

// findFiles sets im.files. An unreadable input is only a fault, unless nothing else is left, or the messages of the later
// files would get wrong numbers without it.
func (im *importer) findFiles(ctx context.Context, names []string) error {
	for _, name := range names {
		if err := im.addArgument(ctx, name); err != nil {
			return err
		}
	}
	im.files = slices.DeleteFunc(im.files, func(f *file) bool {
		err := im.setFormat(f)
		if err != nil {
			f.close()
			im.leaveOut(f.Name, err)
		}
		return err != nil
	})
	im.skipOtherFiles()
	nothingIsLeft := len(im.files) == 0 && len(im.unreadable) > 0
	mayMisnumber := im.report.Faults > 0 && slices.ContainsFunc(im.files, im.continuesNumbering) // So far, each fault is an unreadable input.
	if nothingIsLeft || mayMisnumber {
		return errors.New("nothing was imported: " + brief.List(im.unreadable, 5, "; "))
	}
	if len(im.files) == 0 {
		return UsageError(brief.List(names, 3, ", ") + ": the format is unknown, or there is no data; want --format pcap, pcapng, binaryfile or ndjson")
	}
	return nil
}

// addArgument adds stdin, a pipe, a file, or all files in a folder and its subfolders.
func (im *importer) addArgument(ctx context.Context, name string) error {
	if name == "-" {
		return im.spool(ctx, name, im.Stdin)
	}
	if _, err := os.Lstat(name); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: there is no such file or folder; check the name", name)
	}
	info, err := os.Stat(name)
	isPipe := err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeDevice) != 0
	if !isPipe {
		im.addPath(name, "") // It also reports the error.
		return nil
	}
	pipe, err := os.Open(name)
	if err != nil {
		im.leaveOut(name, err)
		return nil
	}
	defer pipe.Close()
	return im.spool(ctx, name, pipe)
}

// addPath adds a file or a folder, and follows links. parent is the real path of the
// folder that lists it, or "" for an argument.
func (im *importer) addPath(path, parent string) {
	info, err := os.Stat(path)
	switch {
	case err != nil: // It is reported below.
	case info.IsDir():
		err = im.addFolder(path, parent)
	case info.Mode().IsRegular():
		f := fileOf(path, info)
		f.inFolder = parent != ""
		im.files = append(im.files, f)
	default:
		im.report.Skipped = append(im.report.Skipped, path)
	}
	if err != nil {
		im.leaveOut(path, err)
	}
}

// addFolder adds the entries of a folder once, however many links lead to it.
func (im *importer) addFolder(path, parent string) error {
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	resolved, err = filepath.Abs(resolved)
	if err != nil {
		return err
	}
	toParent, _ := filepath.Rel(resolved, parent) // For an argument, it is empty.
	leadsUp := filepath.IsLocal(toParent)         // It is a link to a folder above itself.
	if leadsUp || im.folders[resolved] {
		return nil
	}
	entries, err := os.ReadDir(path) // It also returns the entries before an error.
	im.folders[resolved] = err == nil
	for _, entry := range entries {
		im.addPath(filepath.Join(path, entry.Name()), resolved)
	}
	return err
}

// setFormat chooses the format of f. It leaves it empty if f is to be skipped.
func (im *importer) setFormat(f *file) error {
	isAlone := len(im.files) == 1
	head, err := f.head()
	isDamaged := errors.Is(err, capfile.ErrCompressed)
	if err != nil && !isDamaged {
		return err
	}
	if packedStart.MatchString(hex.EncodeToString(head)) { // It is a zip, 7z, rar or tar file.
		return errPacked
	}
	if im.Format != capfile.BinaryFile && isERF(f.Name, head) {
		return errERF
	}
	f.Format = formatOf(f.Name, head)
	switch {
	case len(head) == 0 && !isDamaged && !isAlone, bytes.HasPrefix(head, appleDouble): // An empty file among others is skipped.
		f.Format = ""
	case im.Format != "" && (isAlone || f.Format != "" || !im.Format.HasFrames()):
		// --format applies, except that --format pcap does not claim an unrecognized file among others. A real pcap would have
		// been recognized by its first bytes, which is not so for every message file.
		f.Format = im.Format
	case f.Format == "" && isDamaged:
		f.Format = capfile.Pcap // It may be a pcap, so it is not skipped. Reading it reports the damage.
	}
	return nil
}

// skipOtherFiles removes the files without a format. If there are capture files (pcap, pcapng), it also removes the message
// files (BinaryFILE, ndjson) that only a folder has supplied, such as the logs of an archive.
func (im *importer) skipOtherFiles() {
	hasCaptures := slices.ContainsFunc(im.files, func(f *file) bool { return f.Format.HasFrames() })
	im.files = slices.DeleteFunc(im.files, func(f *file) bool {
		isBesideCaptures := hasCaptures && f.inFolder && !f.Format.HasFrames()
		isOther := f.Format == "" || isBesideCaptures
		if isOther {
			f.close()
			im.report.Skipped = append(im.report.Skipped, f.Name)
		}
		return isOther
	})
}
