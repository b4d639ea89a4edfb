package userfile

import (
	"bufio"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/klauspost/pgzip"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/scratch"
)

// A File is a buffered file that appears under its name only when it is complete, so that a failed or interrupted export
// never leaves a file that looks whole. It is written under a temporary name until then. Call Commit when all is written,
// and Discard in any case.
type File struct {
	io.Writer
	compressor io.WriteCloser // writes to buffer; nil if there is none, or if it is closed
	buffer     *bufio.Writer
	name       string
	rules      Rules
	file       *os.File      // nil for stdout
	temp       *scratch.File // holds file; nil for stdout, a device or a pipe
}

// Create opens a File. The name "-" means stdout. A device or a pipe is written directly.
func (r Rules) Create(name string) (*File, error) {
	f, w := &File{name: name, rules: r}, r.Stdout
	if name != "-" {
		if err := r.Check(name); err != nil {
			return nil, err
		}
		if err := f.open(); err != nil {
			return nil, unwritable(name, err)
		}
		w = r.Guard(f.file)
	}
	f.buffer = bufio.NewWriterSize(w, 1<<18)
	f.Writer = f.buffer
	return f, nil
}

// CheckFolder returns an error if no file can be made in a folder. A command calls it before it spends time on its input.
func CheckFolder(dir string) error {
	return unix.Faccessat(unix.AT_FDCWD, dir+"/", unix.W_OK|unix.X_OK, unix.AT_EACCESS) // With the slash, a file is an error too.
}

// CreateCompressed is like Create, but compresses on all cores if the name ends in .gz or .zst.
func (r Rules) CreateCompressed(name string) (*File, error) {
	f, err := r.Create(name)
	if err != nil {
		return nil, err
	}
	// At least two workers keep the output the same on every host, because zstd writes other bytes with only one. More
	// than eight only cost memory, because the caller cannot feed them.
	workers := min(max(runtime.GOMAXPROCS(0), 2), 8)
	const chunk = 1 << 20 // bytes that a worker compresses at a time
	switch filepath.Ext(strings.ToLower(name)) {
	case ".gz":
		z := pgzip.NewWriter(f.Writer)
		z.ModTime = time.Unix(0, 0)            // RFC 1952: no time is available.
		_ = z.SetConcurrency(chunk, 2*workers) // This and zstd.NewWriter fail only for a wrong option.
		f.compressor = z
	case ".zst":
		f.compressor, _ = zstd.NewWriter(f.Writer, zstd.WithEncoderConcurrency(workers), zstd.WithConcurrentBlocks(true), zstd.WithWindowSize(2*chunk))
	default:
		return f, nil
	}
	f.Writer = f.compressor
	return f, nil
}

// open opens a device or a pipe directly, and otherwise a temporary file. It follows a symbolic link, so that Commit
// replaces the target and not the link.
func (f *File) open() (err error) {
	if target, err := filepath.EvalSymlinks(f.name); err == nil {
		f.name = target
	}
	if info, statErr := os.Stat(f.name); statErr == nil && !info.Mode().IsRegular() {
		f.file, err = os.OpenFile(f.name, os.O_WRONLY, 0)
		return err
	}
	f.temp, err = scratch.Create(f.name)
	if err == nil {
		f.file = f.temp.File
	}
	return err
}

// Commit completes the file, syncs it and gives it its name.
func (f *File) Commit() error {
	defer f.Discard()
	if err := f.closeCompressor(); err != nil {
		return err
	}
	if err := f.buffer.Flush(); err != nil {
		return err
	}
	if f.file == nil { // stdout
		return nil
	}
	if f.temp == nil { // a device or a pipe
		return f.file.Close()
	}
	if err := f.rules.Check(f.name); err != nil { // Another command may have written that file meanwhile.
		return err
	}
	if err := f.temp.Keep(); err != nil {
		return err
	}
	return SyncFolder(filepath.Dir(f.name))
}

// SyncFolder makes the new names in a folder survive a power failure.
func SyncFolder(name string) error {
	dir, err := os.Open(name)
	if err != nil {
		return nil // A directory may be writable but not readable.
	}
	defer dir.Close()
	if err := dir.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) { // Some file systems cannot sync one.
		return err
	}
	return nil
}

func (f *File) closeCompressor() error {
	z := f.compressor
	if z == nil {
		return nil
	}
	f.compressor = nil
	return z.Close()
}

// Discard deletes an incomplete file. An earlier file of that name stays. After Commit, it does nothing.
func (f *File) Discard() {
	if f.file != nil {
		f.file.Close()
	}
	// This ends the compressor's goroutines. The file was closed first, so that the incomplete data gets no valid trailer.
	_ = f.closeCompressor()
	if f.temp != nil {
		f.temp.Discard()
	}
}
