package capfile

import (
	"path/filepath"
	"regexp"
	"strings"
)

// Format is the name of a file format, as the user types it.
type Format string

// The formats.
const (
	Pcap       Format = "pcap"       // written in little-endian order, with nanoseconds
	Pcapng     Format = "pcapng"     // written with one section, one interface and nanoseconds
	BinaryFile Format = "binaryfile" // see BinaryReader
	NDJSON     Format = "ndjson"     // see NDJSONReader
	Raw        Format = "raw"        // the messages without any framing; it cannot be read back
)

// HasFrames reports whether files of this format hold network frames.
func (f Format) HasFrames() bool { return f == Pcap || f == Pcapng }

// InputFormatOf is FormatOf for a file that is read. It also ignores the endings of the compressions that this package reads
// but never writes.
func InputFormatOf(name string) Format {
	return FormatOf(readOnlyCompression.ReplaceAllString(name, ""))
}

var readOnlyCompression = regexp.MustCompile(`(?i)\.(xz|lz4|bz2|zstd)$`)

// FormatOf returns the format that a file name implies, or "" if it implies none.
// It ignores a final .gz or .zst.
func FormatOf(name string) Format {
	name = strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(name), ".gz"), ".zst")
	ext := filepath.Ext(name)
	switch ext {
	case ".pcap", ".cap", ".dmp":
		return Pcap
	case ".pcapng", ".ntar":
		return Pcapng
	case ".ndjson", ".jsonl":
		return NDJSON
	case ".raw":
		return Raw
	case ".bin", ".binaryfile":
		return BinaryFile
	}
	if strings.Contains(ext, "itch") { // Nasdaq uses names such as 12302019.NASDAQ_ITCH50.
		return BinaryFile
	}
	return ""
}
