package capfile

import (
	"bufio"
	"errors"
	"fmt"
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

// An Output is a buffered file that appears under its name only when it is complete, so that a failed or interrupted export
// never leaves a file that looks whole. It is written under a temporary name until then. Call Commit when all is written,
// and Discard in any case.
type Output struct {
	io.Writer
	compressor io.WriteCloser // writes to buffer; nil if there is none, or if it is closed
	buffer     *bufio.Writer
	name       string
	file       *os.File      // nil for stdout
	temp       *scratch.File // holds file; nil for stdout, a device or a pipe
}

// Create opens an Output. The name "-" means stdout. A device or a pipe is written directly.
func Create(name string, stdout io.Writer) (*Output, error) {
	o, w := &Output{name: name}, stdout
	if name != "-" {
		if err := o.open(); err != nil {
			// The inner error would name the temporary file.
			return nil, fmt.Errorf("%s cannot be written: %w", name, errors.Unwrap(err))
		}
		w = o.file
	}
	o.buffer = bufio.NewWriterSize(w, 1<<18)
	o.Writer = o.buffer
	return o, nil
}

// CheckFolder returns an error if no file can be made in a folder. A command calls it before it spends time on its input.
func CheckFolder(dir string) error {
	return unix.Faccessat(unix.AT_FDCWD, dir+"/", unix.W_OK|unix.X_OK, unix.AT_EACCESS) // With the slash, a file is an error too.
}

// CreateCompressed is like Create, but compresses on all cores if the name ends in .gz or .zst.
func CreateCompressed(name string, stdout io.Writer) (*Output, error) {
	o, err := Create(name, stdout)
	if err != nil {
		return nil, err
	}
	// At least two workers keep the output the same on every host, because zstd writes other bytes with only one. More
	// than eight only cost memory, because the caller cannot feed them.
	workers := min(max(runtime.GOMAXPROCS(0), 2), 8)
	const chunk = 1 << 20 // bytes that a worker compresses at a time
	switch filepath.Ext(strings.ToLower(name)) {
	case ".gz":
		z := pgzip.NewWriter(o.Writer)
		z.ModTime = time.Unix(0, 0)            // RFC 1952: no time is available.
		_ = z.SetConcurrency(chunk, 2*workers) // This and zstd.NewWriter fail only for a wrong option.
		o.compressor = z
	case ".zst":
		o.compressor, _ = zstd.NewWriter(o.Writer, zstd.WithEncoderConcurrency(workers), zstd.WithConcurrentBlocks(true), zstd.WithWindowSize(2*chunk))
	default:
		return o, nil
	}
	o.Writer = o.compressor
	return o, nil
}

// open opens a device or a pipe directly, and otherwise a temporary file. It follows a symbolic link, so that Commit
// replaces the target and not the link.
func (o *Output) open() (err error) {
	if target, err := filepath.EvalSymlinks(o.name); err == nil {
		o.name = target
	}
	info, err := os.Stat(o.name)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err // A name that is too long must fail before the work.
	}
	if err == nil && !info.Mode().IsRegular() {
		o.file, err = os.OpenFile(o.name, os.O_WRONLY, 0)
		return err
	}
	o.temp, err = scratch.Create(o.name)
	if err == nil {
		o.file = o.temp.File
	}
	return err
}

// Commit completes the file, syncs it and gives it its name.
func (o *Output) Commit() error {
	defer o.Discard()
	if err := o.closeCompressor(); err != nil {
		return err
	}
	if err := o.buffer.Flush(); err != nil {
		return err
	}
	if o.file == nil { // stdout
		return nil
	}
	if o.temp == nil { // a device or a pipe
		return o.file.Close()
	}
	if err := o.temp.Keep(); err != nil {
		return err
	}
	return SyncFolder(filepath.Dir(o.name))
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

func (o *Output) closeCompressor() error {
	z := o.compressor
	if z == nil {
		return nil
	}
	o.compressor = nil
	return z.Close()
}

// Discard deletes an incomplete file. An earlier file of that name stays. After Commit, it does nothing.
func (o *Output) Discard() {
	if o.file != nil {
		o.file.Close()
	}
	// This ends the compressor's goroutines. The file was closed first, so that the incomplete data gets no valid trailer.
	_ = o.closeCompressor()
	if o.temp != nil {
		o.temp.Discard()
	}
}
