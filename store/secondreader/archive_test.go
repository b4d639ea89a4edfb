package secondreader

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing/fstest"
	"time"
)

func read(fsys fs.FS, name string) []byte      { return must(fs.ReadFile(fsys, name)) }
func glob(fsys fs.FS, pattern string) []string { return must(fs.Glob(fsys, pattern)) }
func fileNumber(name string) int               { return must(strconv.Atoi(path.Base(name))) }

// withTake adds the take that JSON omits.
func withTake(name string) string {
	if strings.Contains(name, "@") {
		return name
	}
	return name + "@1"
}

type event struct {
	Time                         time.Time
	Event, Session, File, SHA256 string
	Schema                       []byte
	Recordings                   []struct{ Session, SHA256 string }

	Channel  string
	Calendar struct {
		Hours    string
		Holidays []string
		Units    string
	}
	FirstDate string `json:"first_date"`
	LastDate  string `json:"last_date"`

	From, Until int64
	Limits      struct {
		MaxBytes int64 `json:"max_bytes"`
	}
}

// inventory returns the hashes of a recording's segments by their numbers.
func inventory(log []event, name string) map[int]string {
	hashes := map[int]string{}
	for _, e := range log {
		for _, r := range e.Recordings {
			if e.Event == "sealed" && withTake(r.Session) == name {
				hashes[fileNumber(e.File)] = r.SHA256
			}
		}
	}
	return hashes
}

type snapshot struct {
	Seq, Bytes int
	SHA256     string
	Magic      uint32
}

type found struct{ Faults []struct{} }

type manifestLine struct {
	Sealed, Removed *summary
	Hold            *struct{}
	Released        bool
	Snapshot        *snapshot
	SnapshotRemoved int `json:"snapshot_removed"`
	Found           *found
}

func readManifest(fsys fs.FS, name string) []manifestLine {
	b, err := fs.ReadFile(fsys, "recordings/"+name+"/manifest.jsonl")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return parseChain[manifestLine](must(b, err))
}

func readSegment(fsys fs.FS, name string, number int) []byte {
	return read(fsys, fmt.Sprintf("recordings/%s/%06d.sst", name, number))
}

// A source is the last manifest line about a segment, or else the run of a journal.
type source struct {
	sealed, removed *summary
	run             []record
}

// withIncoming finishes an interrupted backup in memory.
func withIncoming(fsys fs.FS) fs.FS {
	merged := fstest.MapFS{}
	for _, folder := range []string{".", "incoming"} {
		err := fs.WalkDir(fsys, folder, func(name string, entry fs.DirEntry, err error) error {
			if !must(entry, err).IsDir() {
				merged[strings.TrimPrefix(name, folder+"/")] = &fstest.MapFile{Data: read(fsys, name)}
			}
			return nil
		})
		check(err == nil, "a folder cannot be read")
	}
	return merged
}

// readArchive returns the recordings by their names with the take.
func readArchive(fsys fs.FS) map[string]*recording {
	parseLine[any](read(fsys, "archive.json"))
	for _, file := range glob(fsys, "senders/*.json") {
		parseLine[any](read(fsys, file))
	}
	log := parseChain[event](read(fsys, "audit.log"))
	var names []string
	for _, dir := range glob(fsys, "recordings/*/*@*") {
		names = append(names, strings.TrimPrefix(dir, "recordings/"))
	}
	journals := map[int]journal{}
	for _, file := range glob(fsys, "journal/*[0-9]") {
		j := parseJournal(read(fsys, file))
		journals[fileNumber(file)] = j
		names = slices.AppendSeq(names, maps.Keys(j.runs))
	}
	slices.Sort(names)
	all := map[string]*recording{}
	for _, name := range slices.Compact(names) {
		all[name] = readRecording(fsys, name, log, journals)
	}
	return all
}

func readRecording(fsys fs.FS, name string, log []event, journals map[int]journal) *recording {
	r := newRecording()
	sources := map[int]source{}
	for number, j := range journals {
		sources[number] = source{run: j.runs[name]}
	}
	hashes := map[int]string{}
	for _, line := range readManifest(fsys, name) {
		switch s := cmp.Or(line.Sealed, line.Removed); {
		case s != nil:
			check(sources[s.Number].run == nil || journals[s.Number].magic == s.Journal, "two journals have one number")
			sources[s.Number] = source{sealed: line.Sealed, removed: line.Removed}
			hashes[s.Number] = s.SHA256
		case line.Hold != nil || line.Released:
			r.held = !line.Released
		case line.Found != nil:
			r.faulty = len(line.Found.Faults) > 0
		}
	}
	r.faulty = r.faulty || !maps.Equal(hashes, inventory(log, name))
	r.held = r.held || isHeld(log, func(e event) bool { return withTake(e.Session) == name })
	for _, number := range slices.Sorted(maps.Keys(sources)) {
		s := sources[number]
		if s.sealed != nil {
			r.addSegment(s.sealed, readSegment(fsys, name, number))
		}
		if s.removed != nil {
			r.addPruned(s.removed)
		}
		for _, rec := range s.run {
			r.addRecord(rec)
		}
	}
	return r
}

func isHeld(log []event, concerns func(event) bool) bool {
	var held, withFile bool
	for _, e := range log {
		switch {
		case !concerns(e):
		case e.Event == "hold":
			held = true
			withFile = withFile || e.File != ""
		case e.Event == "release" && (e.File != "" || !withFile):
			held = false
			withFile = false
		}
	}
	return held
}
