package backup

import (
	"context"
	"io"
	"math"
	"strings"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// A content is the source of a file that is copied or compared: a file of an archive, an open journal, or bytes in memory. It
// opens that source, passes it to read, and closes it. It may be called several times, because the same bytes are often hashed
// first and copied afterwards.
type content func(read func(io.Reader) error) error

func contentOf(open disk.Opener) content {
	return func(read func(io.Reader) error) error {
		f, err := open()
		if err != nil {
			return err
		}
		defer f.Close()
		return read(f)
	}
}

func contentAt(r io.ReaderAt) content {
	return func(read func(io.Reader) error) error { return read(io.NewSectionReader(r, 0, math.MaxInt64)) }
}

// fileOf returns the content of a file, which is empty if the file is missing.
func fileOf(d disk.Dir, name string) content {
	if d.Missing(name) {
		return contentAt(strings.NewReader(""))
	}
	return contentOf(d.Opener(name))
}

// readableOf returns a file with zeros in the place of unreadable sectors. Use it only for files whose checksums show that
// damage.
func readableOf(d disk.Dir, name string) content {
	return func(read func(io.Reader) error) error {
		f, err := d.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		return contentAt(&disk.SectorReader{File: f})(read)
	}
}

// linesOf returns the first end bytes of a log, where a line must end. The last byte is always a newline, even if it is
// damaged in the file, because the next append to the original mends it in the same way.
func linesOf(d disk.Dir, name string, end int64) content {
	return func(read func(io.Reader) error) error {
		return fileOf(d, name)(func(log io.Reader) error {
			mended := io.MultiReader(io.LimitReader(log, end-1), strings.NewReader("\n"))
			return read(io.LimitReader(mended, end))
		})
	}
}

// hash reads at most limit bytes, and returns their SHA-256 and their number.
func (c content) hash(ctx context.Context, limit int64) (sum string, size int64, err error) {
	err = c(func(r io.Reader) (err error) {
		sum, size, err = disk.Hash(ctx, io.LimitReader(r, limit))
		return err
	})
	return sum, size, err
}

func startsWith(ctx context.Context, whole, prefix content) (bool, error) {
	want, size, err := prefix.hash(ctx, math.MaxInt64)
	if err != nil {
		return false, err
	}
	got, _, err := whole.hash(ctx, size)
	return got == want, err
}
