package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// An argument that is no capture file is taken for a recording. If it is really a folder, a zip file or a mistyped path, the
// archive's error would mislead. This file says what such an argument is, and what to do with it.

// checkArchive ends the store's error about a directory that is no archive.
const checkArchive = "; check --archive"

var errNoFile = errors.New("there is no such file")

// explainArguments replaces the error of a command that has not found a recording, if an argument is something else.
func (e *env) explainArguments(c *cobra.Command, args []string, err error) error {
	if errors.As(err, new(importer.UsageError)) && len(args) == 1 { // An import has taken the logs of an archive for messages.
		if root, isInArchive := store.RootOf(args[0]); isInArchive {
			return usagef("%v", errArchiveAsArgument(root+" is an archive", root))
		}
	}
	hasNoArchive := errors.Is(err, store.ErrNotArchive) && strings.HasSuffix(err.Error(), checkArchive)
	if !hasNoArchive && !errors.Is(err, store.ErrNotFound) {
		return err
	}
	readsFiles := c.Flags().Lookup("feed") != nil // That flag names the framing of the files.
	for _, name := range recordingsAmong(c, args) {
		_, _, isInFile := importer.CutFile(name)
		isCause := hasNoArchive || strings.Contains(err.Error(), filepath.Base(name))
		if !isCause || store.MeansTime(name) && !exists(name) || readsFiles && isInFile && !isFile(name) {
			continue
		}
		what := whatIs(name, readsFiles)
		if errors.Is(what, errNoFile) && !hasNoArchive {
			return fmt.Errorf("%w; there is no such file either", err) // It lists the recordings with similar names.
		}
		if what != nil {
			return what
		}
		if hasNoArchive && readsFiles && !exists(name) {
			return fmt.Errorf("%w, or the name %s, which is no file either", err, name)
		}
	}
	if hasNoArchive && e.archiveIsFile() {
		return fmt.Errorf("--archive %s: this is a capture file, and no archive; `moldtape show %s` reads it, and `moldtape import %[2]s` stores it in one",
			e.cfg.Archive, term.ShellWord(e.cfg.Archive))
	}
	return err
}

func (e *env) archiveIsFile() bool {
	return e.cfg != nil && isFile(e.cfg.Archive) && exists(e.cfg.Archive)
}

// recordingsAmong returns the arguments for which the usage line has RECORDING.
func recordingsAmong(c *cobra.Command, args []string) []string {
	switch {
	case strings.Contains(c.Use, "RECORDING..."):
		return args
	case strings.Contains(c.Use, "RECORDING"):
		return args[:min(1, len(args))]
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// looksLikePath matches a path from the root or the current folder, a pattern of the shell, and a name with an extension.
var looksLikePath = regexp.MustCompile(`^(\.{0,2}|~)/|\*|\.[A-Za-z]\w+$`)

// whatIs returns an error that says why a command cannot read an argument, and what to do. It returns nil for a capture file if
// the command reads such files, and for a name that can only be meant as a recording.
func whatIs(name string, readsFiles bool) error {
	if bucket.IsURL(name) {
		return errArchiveAsArgument(name+" is a bucket", name)
	}
	kind, err := importer.KindOf(name)
	if err != nil {
		return fmt.Errorf("%s cannot be read: %w", name, causeOfPathError(err))
	}
	isNoCapture := kind == importer.Folder || kind == importer.Unknown || kind == importer.Empty
	if root, isInArchive := store.RootOf(name); isInArchive && isNoCapture {
		if root == filepath.Clean(name) {
			return errArchiveAsArgument(name+" is an archive", name)
		}
		return errArchiveAsArgument(name+" is a part of the archive "+root, root)
	}
	switch {
	case kind == importer.Absent && name == "-":
		return errors.New("only `moldtape import -` reads the standard input under that name; a command that reads capture files takes /dev/stdin")
	case kind == importer.Absent && looksLikePath.MatchString(name):
		return fmt.Errorf("%s: %w; check the name", name, errNoFile)
	case kind == importer.Folder:
		return explainFolder(name, readsFiles)
	case kind == importer.Packed:
		return fmt.Errorf("%s is a zip, tar, 7z or rar file; unpack it, and name the capture files that it holds", name)
	case kind == importer.Empty:
		return fmt.Errorf("%s is an empty file; want a capture file with packets, or a recording", name)
	case kind == importer.Unknown:
		return fmt.Errorf("%s is a file of an unknown format, and neither pcap nor pcapng; if it is a BinaryFILE of messages, run `moldtape import %s --format binaryfile --session NAME`",
			name, term.ShellWord(name))
	case kind == importer.Readable && !readsFiles:
		return fmt.Errorf("%s is a capture file; this command needs a recording, so first run `moldtape import %s`", name, term.ShellWord(name))
	}
	return nil
}

func causeOfPathError(err error) error {
	if ofPath, ok := errors.AsType[*fs.PathError](err); ok {
		return ofPath.Err
	}
	return err
}

func errArchiveAsArgument(what, archive string) error {
	return fmt.Errorf("%s; name it with --archive %s, whose recordings `moldtape sessions --archive %[2]s` lists", what, term.ShellWord(archive))
}

func explainFolder(name string, readsFiles bool) error {
	file := firstCaptureIn(name)
	switch {
	case file == "":
		return fmt.Errorf("%s is a folder, but no archive, and no capture file was found in it; want a capture file or a recording", name)
	case !readsFiles:
		return fmt.Errorf("%s is a folder of capture files; this command needs a recording, so first run `moldtape import %s`", name, term.ShellWord(name))
	}
	pattern := term.ShellWord(file)
	if ext := filepath.Ext(file); ext != "" {
		pattern = term.ShellWord(filepath.Dir(file)) + "/*" + term.ShellWord(ext)
	}
	return fmt.Errorf("%s is a folder; name its files, as in %s, or store them all with `moldtape import %s`", name, pattern, term.ShellWord(name))
}

// firstCaptureIn returns a capture file in a folder or below it, or "". It gives up early, because the folder may be huge.
func firstCaptureIn(folder string) (found string) {
	const mostEntries = 1000
	entries := 0
	_ = filepath.WalkDir(folder+"/", func(path string, entry fs.DirEntry, err error) error { // The slash makes it follow a link.
		entries++
		if err != nil || entry.IsDir() {
			return nil // An unreadable folder is skipped.
		}
		if kind, err := importer.KindOf(path); err == nil && kind == importer.Readable {
			found = path
		}
		if found != "" || entries > mostEntries {
			return fs.SkipAll
		}
		return nil
	})
	return found
}

// checkCaptureFiles fails if a file does not exist, or if none can be read. One bad file among others is a fault of the import.
func checkCaptureFiles(files []string) error {
	const readsFiles = true
	var faults []error
	for _, name := range files {
		if !exists(name) {
			return whatIs(name, readsFiles)
		}
		faults = append(faults, whatIs(name, readsFiles))
	}
	if slices.Contains(faults, nil) {
		return nil
	}
	return faults[0]
}

// errOtherArchive describes the failure to open an archive that a flag other than --archive names.
func errOtherArchive(flag, name string, err error) error {
	if text, blamesArchive := strings.CutSuffix(err.Error(), checkArchive); blamesArchive {
		return fmt.Errorf("%s %s: %s; want the directory of an archive, or s3://BUCKET/PREFIX", flag, name, text)
	}
	return fmt.Errorf("%s %s: %w", flag, name, err)
}
