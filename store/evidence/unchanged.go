package evidence

import (
	"fmt"
	"hash/crc32"
	"math"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/index"
	"github.com/moldtape/moldtape/store/internal/statement"
)

// Nearly all recordings of an old archive are still as the statements describe them. This file spares the signer from loading
// those again each night. It remembers the recordings that needed no account, each with the state of its files and of its lines
// in the audit log. A repair, a prune, a hold, or a file that is edited or deleted changes that state.
//
// The list is only a cache, and nothing is signed from it. Each account and each verdict comes from a loaded recording.

// unchanged is the content of the file disk.UnchangedFile.
type unchanged struct {
	Program   string               // that has compared the recordings; another version may describe them differently
	Statement statement.Hash       // of the newest statement with which they were compared
	Sources   map[store.Ref]string // see sourcesOf
}

// loadChanged loads at least the recordings that may need an account. It notes the sources of each recording before its load, so
// that a change during this run shows in the next one.
func (s *signer) loadChanged() (err error) {
	var known unchanged
	_ = s.dir.ReadValue(disk.UnchangedFile, &known) // Without the file, all recordings are loaded.
	if known.Program != index.Program() || known.Statement != s.chain.Newest().Hash {
		clear(known.Sources)
	}
	s.sources = map[store.Ref]string{}
	s.isSkipped = map[store.Ref]bool{}
	mayHaveChanged := func(x *store.CachedInfo) bool {
		ref := x.Ref()
		if s.sources[ref] == "" { // Load may call this twice for one recording, and the first answer decides.
			s.sources[ref] = s.sourcesOf(x)
			s.isSkipped[ref] = s.sources[ref] == known.Sources[ref]
		}
		return !s.isSkipped[ref]
	}
	s.recordings, err = s.archive.Load(store.Query{NeedsView: mayHaveChanged})
	return err
}

// sourcesOf returns a text that changes with a recording. It includes the content of the manifest, because a damaged sector
// changes neither the size nor the time of a file.
func (s *signer) sourcesOf(x *store.CachedInfo) string {
	manifest, err := s.dir.ReadFile(x.Ref().File(disk.ManifestFile), math.MaxInt64)
	return fmt.Sprint(x.Sources, crc32.ChecksumIEEE(manifest), err)
}

// rememberUnchanged stores s.sources for the run after the new statement. A small archive has no sources, and gets no file.
func (s *signer) rememberUnchanged() {
	if len(s.sources) == 0 {
		return
	}
	known := unchanged{Program: index.Program(), Statement: s.chain.Newest().Hash, Sources: s.sources}
	_ = s.dir.WriteValue(disk.UnchangedFile, known) // Without the file, the next run is only slower.
}
