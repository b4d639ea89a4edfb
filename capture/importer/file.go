package importer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/store"
)

// drainTime is how long a pipe is still read after a cancellation. Ctrl-C also reaches the
// writer, which then flushes its buffer.
const drainTime = 500 * time.Millisecond

// A file is one input. An import reads a capture file (pcap or pcapng) in two passes: the first finds the feeds in it, and the
// second stores them. Even a trial, which does both at once, reads the beginning twice. So a pipe is first copied to a temporary file.
// Any other file is open only while it is read, because a folder may have thousands.
type file struct {
	File               // the part that the report shows
	number    int32    // its index in importer.files; each packet carries it
	spooled   *os.File // the copy of a pipe, or nil
	size      int64
	modified  time.Time
	firstTime moldcast.Stamp          // of the first datagram of a capture file that has a time, or 0
	began     moldcast.Stamp          // the time of the first message of a capture file, or else of its first heartbeat
	days      map[moldcast.Stamp]bool // the UTC midnights before its packets
	disorder  moldcast.Stamp          // the most by which the time of a datagram lies below that of an earlier one

	// These describe the lines of feeds in a capture file. They decide which files are read together; see batches.go.
	flows       []*capfile.Flow
	lines       map[*capfile.Flow]period // when each of flows begins and ends in this file
	period      period                   // of all lines
	highestLine uint8                    // orders files whose packets have equal times
	family      int                      // identifies the files that share a session with it; an index into streams.families

	damage error // ended the first pass early; the second pass reports it

	inFolder    bool // it was found in a folder, and no argument names it
	interrupted bool // it is a pipe that a cancellation may have cut
	mayBeExport bool // moldtape may have written it; see take.mayBeOwnExport
	lacksTimes  bool // a message or a frame has no time

	hasWrongClock bool // the times of one of its lines are corrected
}

func fileOf(name string, info fs.FileInfo) *file {
	return &file{Name: name, size: info.Size(), modified: info.ModTime()}
}

// spool copies a pipe to a temporary file, and adds that. After a cancellation, it keeps what has arrived.
func (im *importer) spool(ctx context.Context, name string, pipe io.Reader) error {
	temp, err := os.CreateTemp("", "moldtape-")
	if err != nil {
		return err
	}
	os.Remove(temp.Name()) // The open file stays readable, and even a killed import leaves nothing behind.
	f := &file{Name: name, spooled: temp}
	im.files = append(im.files, f)
	copying, stop := context.WithCancelCause(context.Background())
	go func() {
		_, err := io.Copy(im.Reserve.Guard(temp), struct{ io.Reader }{pipe}) // Without splice(2), which would lock the file while it waits.
		stop(cmp.Or(err, io.EOF))
	}()
	stopWatching := context.AfterFunc(ctx, func() { time.AfterFunc(drainTime, func() { stop(io.EOF) }) })
	defer stopWatching()
	<-copying.Done()
	if err := context.Cause(copying); errors.Is(err, store.ErrDiskFull) {
		return fmt.Errorf("%s: a pipe is first copied to $TMPDIR, but %w", name, err)
	} else if err != io.EOF {
		return fmt.Errorf("%s: %w", name, err)
	}
	info, err := temp.Stat()
	if err != nil {
		return err
	}
	f.size = info.Size()
	f.modified = time.Now()
	f.interrupted = ctx.Err() != nil
	return nil
}

// open returns a new reader of the whole file.
func (f *file) open() (io.ReadCloser, error) {
	if f.spooled != nil {
		return io.NopCloser(io.NewSectionReader(f.spooled, 0, f.size)), nil
	}
	return os.Open(f.Name)
}

// close deletes the copy of a pipe.
func (f *file) close() { f.spooled.Close() } // For nil, that only returns an error.

// head returns the first bytes of the decompressed content. If it fails, it still returns those that it could read.
func (f *file) head() ([]byte, error) {
	raw, err := f.open()
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	content, _, closeContent, err := capfile.Decompress(raw)
	if err != nil {
		return nil, err
	}
	defer closeContent()
	head, err := io.ReadAll(io.LimitReader(content, sniffSize))
	if err != nil {
		err = capfile.CauseOf(err)
	}
	return head, err
}

// formatOf returns the format that the first bytes or the name imply, or "".
func formatOf(name string, head []byte) capfile.Format {
	switch byContent, byName := capfile.Sniff(head), capfile.InputFormatOf(name); {
	case byContent != "":
		return capfile.Format(byContent)
	case byName != "" && byName != capfile.Raw:
		return byName
	case ndjsonStart.Match(bytes.TrimPrefix(head, []byte(capfile.BOM))):
		return capfile.NDJSON
	case beginsWithITCH(head):
		return capfile.BinaryFile
	}
	return ""
}

// ndjsonStart matches a line with a message, but not a vendor's manifest.
var ndjsonStart = regexp.MustCompile(`^\{.*"data"\s*:\s*"`)

// A progressReader adds the bytes that it reads to the progress of an import. Each compressed file has its own goroutine that
// reads it.
type progressReader struct {
	r  io.Reader
	im *importer
}

func (p progressReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	p.im.progressMu.Lock()
	defer p.im.progressMu.Unlock()
	p.im.done += uint64(n)
	p.im.Progress(p.im.done, p.im.total)
	return n, err
}

// CutFile splits a command's argument of the form FILE or FILE/REST. ok reports whether FILE has a known format by its name or
// its content. The name of a pcap that does not exist is accepted too, so that the import reports it as missing.
func CutFile(arg string) (name, rest string, ok bool) {
	for name = arg; name != ""; name = name[:max(0, strings.LastIndexByte(name, '/'))] {
		info, err := os.Stat(name)
		if err == nil && !info.IsDir() {
			isPipe := !info.Mode().IsRegular() // It can be read only once.
			return name, strings.TrimPrefix(arg[len(name):], "/"), isPipe || fileOf(name, info).hasFormat()
		}
	}
	return arg, "", capfile.InputFormatOf(arg).HasFrames()
}

func (f *file) hasFormat() bool {
	head, _ := f.head() // The import reports the error.
	return formatOf(f.Name, head) != ""
}

// ArchiveSize estimates how many bytes the archive of some files needs. The estimate is generous for real feeds, whose archives
// have at most the size of a compressed file, or a third of a plain one. It counts nothing for a pipe or an unreadable file.
func ArchiveSize(names []string) (size uint64) {
	const leastCompression = 3
	for _, name := range names {
		info, err := os.Stat(name)
		switch {
		case err != nil || !info.Mode().IsRegular():
		case isCompressed(name):
			size += uint64(info.Size())
		default:
			size += uint64(info.Size()) / leastCompression
		}
	}
	return size
}

func isCompressed(name string) bool {
	raw, err := os.Open(name)
	if err != nil {
		return false
	}
	defer raw.Close()
	_, compressed, closeContent, err := capfile.Decompress(raw)
	if err == nil {
		closeContent()
	}
	return compressed
}
