package partition

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/userfile"
)

// A Source describes the messages of one channel and date from which a file was made.
type Source struct {
	Messages uint64    `json:"messages"`
	First    time.Time `json:"first_time"` // of arrival
	Last     time.Time `json:"last_time"`

	IsLive bool `json:"live,omitempty"` // the session had not ended, and trading had not closed
}

// SourceOf describes the spans of one channel and date.
func SourceOf(spans []span.Span, now time.Time) (source Source) {
	for _, s := range spans {
		_, closes, trades := s.History.On(s.Day.Date).Period(s.Day.Date)
		if !trades {
			closes = s.Day.End
		}
		source.IsLive = source.IsLive || s.View.Info().State != store.Ended && now.Before(closes)
		messages := moldcast.CountIn(s.View.Coverage(), s.Whole)
		if messages == 0 {
			continue
		}
		first, last := span.TimeSpan(s.View, s.Whole)
		if source.Messages == 0 || first.Before(source.First) {
			source.First = first.UTC()
		}
		if last.After(source.Last) {
			source.Last = last.UTC()
		}
		source.Messages += messages
	}
	return source
}

// lacksPartOf reports whether s has fewer messages than old, or begins later or ends earlier. That happens after pruning, and
// with an archive or a capture file that has only a part of the day.
func (s Source) lacksPartOf(old Source) bool {
	const clockDifference = time.Minute // Another site has other arrival times for the same messages.
	lacks := max(s.First.Sub(old.First), old.Last.Sub(s.Last))
	return old.Messages > 0 && (lacks > clockDifference || s.Messages < old.Messages)
}

func (s Source) String() string {
	return fmt.Sprintf("%d messages from %s to %s", s.Messages, s.First.Format(time.RFC3339), s.Last.Format(time.RFC3339))
}

// A Date is the next content of one date. Readers see none of it before Commit.
type Date struct {
	table     *Table
	dir, next string // the folder that readers see, and the one that is being built
	record    record

	names   store.FileNames
	folders map[string]string // by channel; also those that the date already has
	added   []string          // the channels with a new file
}

// Begin starts to build a date, such as 2026-12-23. Call Discard in any case.
func (t *Table) Begin(date string) (_ *Date, err error) {
	name := datePrefix + date
	d := &Date{table: t, dir: filepath.Join(t.dir, name), next: filepath.Join(t.work, name), names: store.FileNames{}, folders: map[string]string{}}
	d.record, err = readRecord(d.dir)
	if err != nil {
		return nil, err
	}
	// A channel keeps its folder. A new one could be spelled differently, and readers would then have its rows twice.
	existing, _ := fs.Glob(os.DirFS(d.dir), channelPrefix+"*") // The pattern is valid.
	for _, folder := range existing {
		if channel, err := url.PathUnescape(strings.TrimPrefix(folder, channelPrefix)); err == nil {
			d.folders[channel] = folder
			d.names[strings.ToLower(strings.TrimPrefix(folder, channelPrefix))] = channel
		}
	}
	return d, os.Mkdir(d.next, 0o755)
}

// Discard frees the space of an unfinished date, or of the old one after Commit.
func (d *Date) Discard() { os.RemoveAll(d.next) }

// nameOf returns the file of a channel, relative to the folder of the date.
func (d *Date) nameOf(channel string) string {
	if d.folders[channel] == "" {
		d.folders[channel] = channelPrefix + d.names.Of(channel)
	}
	return filepath.Join(d.folders[channel], d.table.definition.File)
}

// File returns the name under which readers find the file of a channel.
func (d *Date) File(channel string) string { return filepath.Join(d.dir, d.nameOf(channel)) }

// has reports whether the table already has a file for a channel.
func (d *Date) has(channel string) bool {
	_, err := os.Stat(d.File(channel))
	return err == nil
}

// Kept returns the channels whose files stay as they are.
func (d *Date) Kept() []string {
	isOther := func(channel string) bool { return slices.Contains(d.added, channel) || !d.has(channel) }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.folders)), isOther)
}

// Write replaces the file of a channel. The function write must make the given file, sync it, and return its columns. If it
// has no rows for the channel, it makes no file, and returns no columns.
//
// Write refuses to lose a part of the day, because the table may outlive the archive, and be the only copy.
func (d *Date) Write(channel string, source Source, write func(file string) (columns []string, err error)) error {
	const advice = "to replace it anyway, delete it first"
	if old := d.record.Channels[channel]; d.has(channel) && source.Messages > 0 && source.lacksPartOf(old) {
		return fmt.Errorf("%s was made from %v, and now there are only %v; %s", d.File(channel), old, source, advice)
	}
	file := filepath.Join(d.next, d.nameOf(channel))
	if err := os.Mkdir(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	columns, err := write(file)
	switch {
	case err != nil:
		return err
	case columns == nil && d.has(channel):
		return fmt.Errorf("%s is from an earlier export, and this one has no rows for it; %s", d.File(channel), advice)
	case columns == nil:
		return os.Remove(filepath.Dir(file))
	}
	if err := d.table.admitColumns(columns); err != nil {
		return err
	}
	d.record.Channels[channel] = source
	d.added = append(d.added, channel)
	return nil
}

// admitColumns compares the columns of a new file with those of the table, and of the other new files.
func (t *Table) admitColumns(columns []string) error {
	d := t.definition
	d.Columns = columns
	for _, name := range slices.Sorted(maps.Keys(t.known)) {
		if err := d.admit(name, t.known[name].Definition); err != nil {
			return err
		}
	}
	if err := d.admit("the channels before it", t.definition); err != nil {
		return err
	}
	t.definition = d
	return nil
}

// Commit shows the new files to readers, all at once. It does nothing if there is none.
func (d *Date) Commit() error {
	if len(d.added) == 0 {
		return nil
	}
	if err := d.writeRecord(); err != nil {
		return err
	}
	var err error
	if _, statErr := os.Lstat(d.dir); errors.Is(statErr, fs.ErrNotExist) {
		err = os.Rename(d.next, d.dir)
	} else if err = d.exchange(); isUnsupported(err) {
		err = d.moveEach()
	}
	if err != nil {
		return err
	}
	d.table.known[d.dir] = d.record
	return userfile.SyncFolder(d.table.dir)
}

// writeRecord also syncs the folder of the date, and so the names of the channels' folders.
func (d *Date) writeRecord() error {
	zone := cmp.Or(d.table.definition.Zone, d.record.Zone) // A channel that is kept may depend on the earlier one.
	d.record.Definition = d.table.definition
	d.record.Zone = zone
	maps.DeleteFunc(d.record.Channels, func(channel string, _ Source) bool { return !slices.Contains(d.added, channel) && !d.has(channel) })
	small := userfile.Rules{Force: true, MinFree: 1} // The tables have passed the reserve of the command.
	out, err := small.Create(filepath.Join(d.next, recordName))
	if err != nil {
		return err
	}
	defer out.Discard()
	if err := json.NewEncoder(out).Encode(d.record); err != nil {
		return err
	}
	return out.Commit()
}

// exchange completes the new date with what stays of the old one, and swaps the two.
func (d *Date) exchange() error {
	if err := linkMissing(d.dir, d.next); err != nil {
		return err
	}
	if err := unix.Renameat2(unix.AT_FDCWD, d.next, unix.AT_FDCWD, d.dir, unix.RENAME_EXCHANGE); err != nil {
		return &fs.PathError{Op: "replace", Path: d.dir, Err: err}
	}
	return nil
}

// linkMissing links each file below the folder from into the folder to, unless that has a file of this name.
func linkMissing(from, to string) error {
	const leftover = "moldtape-scratch-" // A killed export of version 1.2 has left such folders among its files.
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o755); err != nil {
		return err
	}
	for _, entry := range entries {
		link := os.Link
		if strings.HasPrefix(entry.Name(), leftover) {
			continue
		} else if entry.IsDir() {
			link = linkMissing
		}
		if err := link(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return userfile.SyncFolder(to)
}

// isUnsupported reports whether the file system has refused a hard link or an exchange as such. NFS has no exchange.
func isUnsupported(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EPERM)
}

// moveEach replaces one file after the other. If it is interrupted, each file is whole, but some are still the old ones.
func (d *Date) moveEach() error {
	var names []string
	for _, channel := range d.added {
		names = append(names, d.nameOf(channel))
	}
	for _, name := range append(names, recordName) {
		target := filepath.Join(d.dir, name)
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(d.next, name), target); err != nil {
			return err
		}
		if err := userfile.SyncFolder(filepath.Dir(target)); err != nil {
			return err
		}
	}
	return nil
}
