package importer

import (
	"encoding/hex"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"

	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// An input that cannot be read does not stop the others. It is a fault, because messages may be lost. But vendors' folders and
// removable disks also hold other things, so an input whose name shows that it is no capture is only skipped.

var errPacked = errors.New("it is an archive of files; unpack it first")

// packedStart matches the first bytes, in hex, of zip, 7z, rar and tar, which has "ustar" at byte 257.
var packedStart = regexp.MustCompile(`^(504b0304|504b0708|377abcaf271c|526172211a07|.{514}7573746172(00|2020))`)

var errERF = errors.New("it is an Endace ERF file; " + dissect.ConvertAdvice)

// erfStart matches the first record of ERF, in hex, which has no magic. It begins with a time, whose seconds are in little-endian
// order. Its type is one of Ethernet or of metadata, and its length is a multiple of 8.
var erfStart = regexp.MustCompile(`^(.{14}[3-7].|0{16})([08]2|[08]b|[19][04b])..[0-2]..[08]`)

// appleDouble begins the files ._NAME, in which a Mac keeps the attributes of NAME on a foreign disk.
var appleDouble = []byte{0, 5, 0x16, 7}

// noCapture matches the names of system folders, checksums and documents.
var noCapture = regexp.MustCompile(`(?i)^(` +
	`lost\+found|System Volume Information|\$RECYCLE\.BIN|\.Trash.*|\.Spotlight-V100|\.fseventsd|\.DS_Store|` +
	`README|LICENSE|MANIFEST|(MD5|SHA\d+|CHECK)SUMS?(\.txt)?|.*\.(md5|sha\d+)(sum)?|` +
	`.*\.(sig|asc|md|pdf|html|xml|csv|log|yaml|docx|xlsx)|` +
	`\D*\.txt|manifest\.json` + // A .txt with digits may be data, such as Nasdaq's S013020-v50.txt.
	`)$`)

// isERF reports whether a file that has no known format, whatever its name says, is of ERF.
func isERF(name string, head []byte) bool {
	isKnown := formatOf("", head) != "" || capfile.InputFormatOf(name) == capfile.BinaryFile
	return !isKnown && erfStart.MatchString(hex.EncodeToString(head))
}

// aliasName matches the usual names of a link to the newest of the other files.
var aliasName = regexp.MustCompile(`(?i)^(latest|current)$`)

// leaveOut adds an input that cannot be read to the report. It also keeps the cause in im.unreadable, for the error that the
// import returns if it cannot do without that input.
func (im *importer) leaveOut(name string, err error) {
	base := filepath.Base(name)
	isStaleAlias := aliasName.MatchString(base) && errors.Is(err, fs.ErrNotExist)
	if isStaleAlias || noCapture.MatchString(base) {
		im.report.Skipped = append(im.report.Skipped, name)
	} else {
		im.report.faultf(name, "not imported: %v", causeOf(err))
	}
	im.unreadable = append(im.unreadable, name+": "+causeOf(err).Error())
}

// causeOf removes the file's name from an error of the file system.
func causeOf(err error) error {
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		return failure.Err
	}
	return err
}

// continuesNumbering reports whether the messages of f may get their numbers from the files before it. That is so with --session
// for BinaryFILE and ndjson, which may lack numbers. Then no file may be left out, because all later numbers would be wrong.
func (im *importer) continuesNumbering(f *file) bool {
	return im.Session != nil && !f.Format.HasFrames()
}
