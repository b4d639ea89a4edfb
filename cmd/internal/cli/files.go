package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// File formats of import and export.
const (
	formatPcap       = "pcap"
	formatPcapng     = "pcapng"
	formatBinaryFile = "binaryfile"
	formatNDJSON     = "ndjson"
	formatRaw        = "raw"
)

// formatOf tells a format by the name of a file, with or without .gz or .zst;
// "" where the name says nothing.
func formatOf(name string) string {
	name = strings.ToLower(filepath.Base(name))
	name = strings.TrimSuffix(strings.TrimSuffix(name, ".gz"), ".zst")
	switch ext := filepath.Ext(name); ext {
	case ".pcap", ".cap", ".dmp":
		return formatPcap
	case ".pcapng", ".ntar":
		return formatPcapng
	case ".ndjson", ".jsonl":
		return formatNDJSON
	case ".raw":
		return formatRaw
	case ".itch", ".bin", ".binaryfile":
		return formatBinaryFile
	default:
		// As NASDAQ names its own: 12302019.NASDAQ_ITCH50.
		if strings.Contains(ext, "itch") {
			return formatBinaryFile
		}
	}
	return ""
}

// countingReader tells how much was read.
type countingReader struct {
	r    io.Reader
	read func(n int)
}

func (c countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.read(n)
	return n, err
}

// input is a file to read more than once.
type input struct {
	name string
	f    *os.File
	size int64
	time time.Time
	temp bool
}

// openInput opens a file; "-" is stdin. What cannot be read twice is copied to
// a temporary file first.
func openInput(name string, stdin io.Reader) (*input, error) {
	in := &input{name: name}
	var src io.Reader = stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		st, err := f.Stat()
		if err == nil && st.IsDir() {
			err = fmt.Errorf("%s: is a directory", name)
		}
		if err != nil {
			f.Close()
			return nil, err
		}
		if st.Mode().IsRegular() {
			in.f, in.size, in.time = f, st.Size(), st.ModTime()
			return in, nil
		}
		defer f.Close()
		src = f
	}
	f, err := os.CreateTemp("", "moldtape-")
	if err != nil {
		return nil, err
	}
	in.f, in.temp, in.time = f, true, time.Now()
	if in.size, err = io.Copy(f, src); err != nil {
		in.close()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return in, nil
}

// rewind gives the content from its start.
func (in *input) rewind(read func(int)) (io.Reader, error) {
	if _, err := in.f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	return countingReader{in.f, read}, nil
}

func (in *input) close() {
	in.f.Close()
	if in.temp {
		os.Remove(in.f.Name())
	}
}
