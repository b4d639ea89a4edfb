package disk

import (
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"
)

// A sparse file is read up to sparseSlack plus sparseFactor times its space on the disk.
// That leaves room for what a power failure or a compressing file system makes of our files.
const (
	sparseSlack  = 1 << 30
	sparseFactor = 100
)

// isOfHost is false for the file systems of tests, which have no locks, owners or special files.
func (d Dir) isOfHost() bool { return vfs.Root(d.FS) == vfs.Default }

// checkReadable refuses a file whose opening or reading may never end.
func (d Dir) checkReadable(name string) error {
	if !d.isOfHost() {
		return nil
	}
	info, err := os.Stat(d.Path(name))
	switch {
	case err != nil || info.IsDir():
		return nil // The use of the file reports an error.
	case !info.Mode().IsRegular():
		return d.oddError(name, "a FIFO, a socket or a device")
	case info.Size() == 0 && d.isLink(name): // The endless files in /proc have this size.
		return d.oddError(name, "a symbolic link")
	case d.isHollow(name, info):
		return d.oddError(name, "a sparse file of "+humanize.IBytes(uint64(info.Size())))
	}
	return nil
}

// checkWritable also refuses a link, with which a write would change a file of someone else.
func (d Dir) checkWritable(name string) error {
	if d.isOfHost() && d.isLink(name) {
		return d.oddError(name, "a symbolic link")
	}
	return d.checkReadable(name)
}

func (d Dir) oddError(name, kind string) error {
	return fmt.Errorf("%s is %s, %w; move it away, or restore the file", d.Path(name), kind, ErrOddFile)
}

func (d Dir) isLink(name string) bool {
	info, err := os.Lstat(d.Path(name))
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// isHollow reports whether a huge file has almost no content.
func (d Dir) isHollow(name string, info fs.FileInfo) bool {
	const blockSize = 512
	allocated := info.Sys().(*syscall.Stat_t).Blocks * blockSize
	if info.Size() <= sparseSlack+sparseFactor*allocated {
		return false
	}
	// Some file systems count no blocks.
	f, err := os.Open(d.Path(name))
	if err != nil {
		return false
	}
	defer f.Close()
	hole, err := f.Seek(0, unix.SEEK_HOLE)
	return err != nil || hole < info.Size()
}
