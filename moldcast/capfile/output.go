package capfile

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// An Output is a buffered file that appears under its name only when it is
// complete. Call Commit when all is written, and Discard in any case.
type Output struct {
	io.Writer
	flushes []func() error // from the last writer to the first
	name    string
	file    *os.File // nil for stdout
	temp    string   // the name until Commit; empty for a device or a pipe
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
	buffer := bufio.NewWriterSize(w, 1<<18)
	o.Writer, o.flushes = buffer, []func() error{buffer.Flush}
	return o, nil
}

// CreateCompressed is like Create, but compresses if the name ends in .gz or .zst.
func CreateCompressed(name string, stdout io.Writer) (*Output, error) {
	o, err := Create(name, stdout)
	if err != nil {
		return nil, err
	}
	var z io.WriteCloser
	switch filepath.Ext(strings.ToLower(name)) {
	case ".gz":
		z = gzip.NewWriter(o.Writer)
	case ".zst":
		z, _ = zstd.NewWriter(o.Writer, zstd.WithEncoderConcurrency(1)) // Only a wrong option fails.
	default:
		return o, nil
	}
	o.Writer, o.flushes = z, append(o.flushes, z.Close)
	return o, nil
}

func (o *Output) open() (err error) {
	if target, err := filepath.EvalSymlinks(o.name); err == nil {
		o.name = target
	}
	if info, err := os.Stat(o.name); err == nil && !info.Mode().IsRegular() {
		o.file, err = os.OpenFile(o.name, os.O_WRONLY, 0)
		return err
	}
	o.temp = filepath.Join(filepath.Dir(o.name), fmt.Sprintf(".%s.%d.tmp", filepath.Base(o.name), os.Getpid()))
	o.file, err = os.Create(o.temp)
	return err
}

// Commit completes the file, syncs it and gives it its name.
func (o *Output) Commit() error {
	defer o.Discard()
	for _, flush := range slices.Backward(o.flushes) {
		if err := flush(); err != nil {
			return err
		}
	}
	if o.file == nil {
		return nil
	}
	if o.temp == "" {
		return o.file.Close()
	}
	if err := errors.Join(o.file.Sync(), o.file.Close()); err != nil {
		return err
	}
	if err := os.Rename(o.temp, o.name); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(o.name))
	if err != nil {
		return nil // A directory may be writable but not readable.
	}
	defer dir.Close()
	if err := dir.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) { // Some file systems cannot sync one.
		return fmt.Errorf("%s: sync its directory: %w", o.name, err)
	}
	return nil
}

// Discard deletes an incomplete file. An earlier file of that name stays. After Commit, it does nothing.
func (o *Output) Discard() {
	if o.file != nil {
		o.file.Close()
	}
	if o.temp != "" {
		os.Remove(o.temp)
	}
}
