package backup

import (
	"context"
	"io"
	"math"
	"strings"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// A content passes the bytes of a file to read. It may be called several times.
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

// fileOf is empty for a missing file.
func fileOf(d disk.Dir, name string) content {
	if d.Missing(name) {
		return contentAt(strings.NewReader(""))
	}
	return contentOf(d.Opener(name))
}

// readableOf has zeros in the place of unreadable sectors. The checksums of the file must show that damage.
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

// linesOf returns a log up to the end of a line. It mends a damaged last newline, as the next append does.
func linesOf(d disk.Dir, name string, end int64) content {
	return func(read func(io.Reader) error) error {
		return fileOf(d, name)(func(log io.Reader) error {
			mended := io.MultiReader(io.LimitReader(log, end-1), strings.NewReader("\n"))
			return read(io.LimitReader(mended, end))
		})
	}
}

// hash returns the SHA-256 and the number of the first bytes, up to a limit.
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
