package importer

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/capfile"
)

// A file is an input that can be read more than once.
type file struct {
	File
	number    int32 // the position on the command line; it identifies the file in both readings
	content   *os.File
	size      int64
	modified  time.Time
	firstTime moldcast.Stamp          // of any datagram of a capture file, or 0
	began     moldcast.Stamp          // the time of the first message of a capture file, or else of its first heartbeat
	days      map[moldcast.Stamp]bool // the UTC midnights before its packets

	mayBeExport bool // it does not show who has sent its messages
	lacksTimes  bool // a message or a frame has no time
}

// openFile opens a file. The name "-" means stdin.
func openFile(name string, stdin io.Reader) (*file, error) {
	if name == "-" {
		return spool(name, stdin)
	}
	content, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := content.Stat()
	if err == nil && info.Mode().IsRegular() {
		return &file{File: File{Name: name}, content: content, size: info.Size(), modified: info.ModTime()}, nil
	}
	defer content.Close()
	if err == nil && info.IsDir() {
		return nil, fmt.Errorf("%s is a directory; name the files in it", name)
	}
	return spool(name, content)
}

// spool copies a stream to a temporary file.
func spool(name string, r io.Reader) (*file, error) {
	content, err := os.CreateTemp("", "moldtape-")
	if err != nil {
		return nil, err
	}
	os.Remove(content.Name()) // The open file stays readable, and even a killed import leaves nothing behind.
	size, err := io.Copy(content, r)
	if err != nil {
		content.Close()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return &file{File: File{Name: name}, content: content, size: size, modified: time.Now()}, nil
}

// fromStart returns a new reader of the whole file.
func (f *file) fromStart() io.Reader { return io.NewSectionReader(f.content, 0, 1<<62) }

// head returns the first bytes of the content. The import itself reports errors.
func (f *file) head() []byte {
	content, _, closeContent, err := capfile.Decompress(f.fromStart())
	if err != nil {
		return nil
	}
	defer closeContent()
	head, _ := io.ReadAll(io.LimitReader(content, sniffSize))
	return head
}

// detectFormat returns the format that the first bytes or the name imply, or "".
func (f *file) detectFormat() capfile.Format {
	byName := capfile.FormatOf(f.Name)
	head := f.head()
	if format := capfile.Sniff(head); format != "" {
		return capfile.Format(format)
	}
	if byName == "" && bytes.HasPrefix(bytes.TrimPrefix(head, []byte(capfile.BOM)), []byte("{")) {
		return capfile.NDJSON
	}
	if byName == "" && beginsWithITCH(head) {
		return capfile.BinaryFile
	}
	return byName
}

// A progressReader adds the bytes that it reads to the progress of an import.
type progressReader struct {
	r  io.Reader
	im *importer
}

func (p progressReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	p.im.done += uint64(n)
	p.im.Progress(p.im.done, p.im.total)
	return n, err
}

// CutCapture reports whether an argument is FILE or FILE/REST, where FILE is pcap or pcapng by
// its name or its content. Such a name need not exist, so that the import reports it.
func CutCapture(arg string) (name, rest string, ok bool) {
	for name = arg; name != ""; name = name[:max(0, strings.LastIndexByte(name, '/'))] {
		info, err := os.Stat(name)
		if err == nil && !info.IsDir() {
			isPipe := !info.Mode().IsRegular() // It can be read only once.
			return name, strings.TrimPrefix(arg[len(name):], "/"), isPipe || hasFrames(name)
		}
	}
	return arg, "", capfile.FormatOf(arg).HasFrames()
}

func hasFrames(name string) bool {
	f, err := openFile(name, nil)
	if err != nil {
		return capfile.FormatOf(name).HasFrames()
	}
	defer f.content.Close()
	return f.detectFormat().HasFrames()
}
