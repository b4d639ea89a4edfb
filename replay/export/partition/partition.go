// Package partition keeps a folder that DuckDB, pandas and Spark read as one table:
//
//	DIR/date=2026-12-23/channel=itch/trades.parquet
//	DIR/date=2026-12-23/_moldtape.json
//
// A reader takes whatever lies there for the table. So the folder changes only by whole dates, in one step each, and only if it
// is still one table afterwards: all files have the same [Definition], and none has lost a part of its day.
//
// A date is built beside the folder, and then exchanged for the old one. The files of the channels that are not written again
// are linked into it. Its record, _moldtape.json, is exchanged with it, and says how the files were made. Readers skip names
// that begin with a dot or an underscore.
package partition

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/store/userfile"
)

const (
	datePrefix    = "date="
	channelPrefix = "channel="
	recordName    = "_moldtape.json"
	lockName      = ".moldtape-lock"
	workName      = ".moldtape-unfinished"
)

// ErrOtherTable means that a folder holds files which do not form one table with the new ones.
var ErrOtherTable = errors.New("a folder is read as one table")

// A Definition has all that the files of one table must have in common.
type Definition struct {
	File  string `json:"file"`  // the name of each file, such as trades.parquet
	Flags string `json:"flags"` // those that choose the rows

	// These are compared only if both sides have them.
	Zone    string   `json:"zone,omitempty"` // in which a date ends at midnight, if a channel has no trading hours
	Columns []string `json:"columns,omitempty"`

	// HasFixedColumns says that the columns do not depend on the feed. Dates may then differ only by those that a release has added.
	HasFixedColumns bool `json:"-"`
}

// admit returns an error if the files of d cannot join those of a date in the folder dir.
func (d Definition) admit(dir string, old Definition) error {
	switch {
	case d.Flags != old.Flags:
		return fmt.Errorf("%s was written with `%s`, and not `%s`; %w, so repeat those flags, or choose another folder", dir, old.Flags, d.Flags, ErrOtherTable)
	case d.Zone != "" && old.Zone != "" && d.Zone != old.Zone:
		return fmt.Errorf("%s ends at midnight in %s, and not in %s; %w, so use --tz %[2]s, or choose another folder", dir, old.Zone, d.Zone, ErrOtherTable)
	case !d.HasFixedColumns && d.Columns != nil && old.Columns != nil && !slices.Equal(d.Columns, old.Columns):
		return fmt.Errorf("its columns differ from those of %s; %w, so give each feed or schema its own folder, and name its channels", dir, ErrOtherTable)
	}
	return nil
}

// A record is the content of _moldtape.json.
type record struct {
	Definition
	Channels map[string]Source `json:"channels"`
}

// readRecord returns the record of a date. It is empty if the date is absent, or was written by version 1.2.
func readRecord(dateDir string) (record, error) {
	r := record{Channels: map[string]Source{}}
	name := filepath.Join(dateDir, recordName)
	content, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	} else if err != nil {
		return r, err
	}
	if err := json.Unmarshal(content, &r); err != nil {
		return r, fmt.Errorf("%s is damaged: %w; delete %s, and export that date again", name, err, dateDir)
	}
	return r, nil
}

// HoldsTable reports whether dir has any date.
func HoldsTable(dir string) bool {
	entries, _ := os.ReadDir(dir) // What cannot be listed is no table.
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), datePrefix) })
}

// Check returns an error that wraps ErrOtherTable if dir holds anything but the table d. The folder need not exist.
func Check(dir string, d Definition) error {
	_, err := survey(dir, d)
	return err
}

// survey is Check, and returns the record of each date that has one, by its folder.
func survey(dir string, d Definition) (map[string]record, error) {
	known := map[string]record{}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if !strings.HasPrefix(entry.Name(), datePrefix) {
			if export.TableFormatOf(path) != "" {
				return nil, errOtherFile(path)
			}
			continue
		}
		r, err := readRecord(path)
		switch {
		case err != nil:
		case r.File == "": // Without a record, only the names of the files show what they are.
			err = checkNames(path, d.File)
		default:
			known[path] = r
			err = d.admit(path, r.Definition)
		}
		if err != nil {
			return nil, err
		}
	}
	return known, nil
}

func checkNames(dateDir, want string) error {
	files, _ := fs.Glob(os.DirFS(dateDir), channelPrefix+"*/*") // The pattern is valid.
	for _, file := range files {
		if filepath.Base(file) != want && export.TableFormatOf(file) != "" {
			return errOtherFile(filepath.Join(dateDir, file))
		}
	}
	return nil
}

func errOtherFile(path string) error {
	return fmt.Errorf("%s is not of this table; %w, so move that file, or choose another folder", path, ErrOtherTable)
}

// A Table is a folder that this process alone may change until Close.
type Table struct {
	dir        string
	definition Definition
	known      map[string]record // of the dates, by their folders
	lock       *os.File
	work       string // the folder in which dates are built
}

// Open makes the folder if it is missing, and checks it as Check does. If another process has it open, Open calls waiting
// once, and waits. It deletes what a killed process has left.
func Open(ctx context.Context, dir string, d Definition, waiting func()) (_ *Table, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	t := &Table{dir: dir, definition: d}
	t.lock, err = lock(ctx, filepath.Join(dir, lockName), waiting)
	if err != nil {
		return nil, err
	}
	t.known, err = survey(dir, d)
	if err == nil {
		t.work, err = makeWorkFolder(dir)
	}
	if err != nil {
		t.lock.Close()
		return nil, err
	}
	return t, nil
}

// LiveDates returns the dates that have only a part of their rows, because they were written while they were being recorded.
func (t *Table) LiveDates() (dates []string) {
	for dir, r := range t.known {
		if slices.ContainsFunc(slices.Collect(maps.Values(r.Channels)), func(s Source) bool { return s.IsLive }) {
			dates = append(dates, strings.TrimPrefix(filepath.Base(dir), datePrefix))
		}
	}
	slices.Sort(dates)
	return dates
}

// Close deletes all that was not committed, and releases the folder.
func (t *Table) Close() {
	os.RemoveAll(t.work) // If that fails, the next Open reports it.
	t.lock.Close()
}

// lock returns a file that holds a lock until it is closed, or until the process dies.
func lock(ctx context.Context, name string, waiting func()) (*os.File, error) {
	const retry = 50 * time.Millisecond // A waiting flock could not be cancelled.
	file, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	for try := 0; ctx.Err() == nil; try++ {
		// Any other error means that the file system has no locks.
		if err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
			return file, nil
		}
		if try == 0 {
			waiting()
		}
		time.Sleep(retry)
	}
	file.Close()
	return nil, ctx.Err()
}

// makeWorkFolder returns an empty, hidden folder on the file system of dir. It lies beside dir if it can, because DuckDB's
// pattern ** also searches hidden folders. It is made inside, so that its files inherit the group and the rights of dir.
func makeWorkFolder(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	dir, err = filepath.EvalSymlinks(dir)
	if err != nil {
		return "", err
	}
	inside := filepath.Join(dir, workName)
	beside := filepath.Join(filepath.Dir(dir), workName+"-"+filepath.Base(dir))
	os.RemoveAll(beside) // If it stays, the move below fails.
	if err := os.RemoveAll(inside); err != nil {
		return "", err
	}
	if err := os.Mkdir(inside, 0o755); err != nil {
		return "", err
	}
	if os.Rename(inside, beside) != nil { // The parent is another file system, or not ours.
		return inside, nil
	}
	return beside, userfile.SyncFolder(filepath.Dir(dir)) // dir itself may be new.
}
