package importer

import (
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// A Kind says what a path is, as far as its first bytes show that.
type Kind int

// The kinds of paths. Only Readable can be imported as it is, and Folder if it has such files.
const (
	Readable Kind = iota // a file of a known format, which may be damaged, or a pipe
	Absent
	Folder
	Packed // zip, 7z, rar or tar
	Empty
	Unknown // a file of another format, whatever its name says
)

// KindOf returns the kind of a path. It fails if the path exists and cannot be read. It does not read a pipe.
func KindOf(name string) (Kind, error) {
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return Absent, nil
	case err != nil:
		return Unknown, err
	case info.IsDir():
		return Folder, nil
	case !info.Mode().IsRegular():
		return Readable, nil
	}
	head, err := fileOf(name, info).head()
	format := formatOf(name, head)
	switch {
	case errors.Is(err, capfile.ErrCompressed) && format != "": // The import reports the damage.
		return Readable, nil
	case err != nil:
		return Unknown, err
	case packedStart.MatchString(hex.EncodeToString(head)):
		return Packed, nil
	case isERF(name, head):
		return Unknown, errERF
	case len(head) == 0:
		return Empty, nil
	case format == "", format.HasFrames() && capfile.Sniff(head) == "":
		return Unknown, nil
	}
	return Readable, nil
}
