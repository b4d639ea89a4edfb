package store

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/index"
)

// MaxSchema is the largest size of a schema, in bytes.
const MaxSchema = 4 << 20

// A Schema is a file in which a venue describes its messages, such as an SBE template. Without it, the messages of such a
// feed cannot be decoded years later, so the archive keeps it. The archive does not interpret it.
//
// The audit log stores it, as it stores Calendars. So it outlasts each prune, it reaches the bucket and the auditor, and the
// checks and repairs of that log cover it. The content is stored once for each feed, and the line of a further channel has
// only its hash.
type Schema struct {
	Name    string `json:"name"` // of the file, without its folder
	SHA256  string `json:"sha256"`
	Content []byte `json:"-"`
}

// NewSchema returns a Schema with its hash.
func NewSchema(name string, content []byte) Schema {
	return Schema{Name: name, SHA256: history.HashOf(content), Content: content}
}

func (s Schema) equals(other Schema) bool { return s.SHA256 == other.SHA256 }

// StoreSchemas makes these the preferred schemas of a channel, durably. It writes nothing if they are that already. The
// channel is named without a unit ("cboe", not "cboe.3"), and feed is the name of its venue's packet format.
func (a *Archive) StoreSchemas(channel, feed string, schemas []Schema) error {
	if len(schemas) == 0 {
		return nil
	}
	entries, _ := a.schemaEntries() // What cannot be read is stored again.
	entries = resolveHashes(entries, feed)
	isOwn := func(e AuditEntry) bool { return e.Channel == channel }
	own := slices.DeleteFunc(slices.Clone(entries), func(e AuditEntry) bool { return !isOwn(e) })
	stored := decodeSchemas(own, feed)
	schemas = distinct(schemas)
	arePreferredAlready := slices.EqualFunc(schemas, stored[:min(len(schemas), len(stored))], Schema.equals)
	if arePreferredAlready {
		return nil
	}
	ofOtherChannels := decodeSchemas(slices.DeleteFunc(entries, isOwn), feed)
	for _, s := range slices.Backward(schemas) { // The last line is preferred.
		e := AuditEntry{Event: history.AuditSchema, Channel: channel, Reason: channel + ": " + s.Name, SHA256: s.SHA256}
		// If another channel has stored the content, this line has only the hash, and names no feed.
		if !slices.ContainsFunc(ofOtherChannels, s.equals) {
			e.Feed = feed
			e.Name = s.Name
			e.Bytes = uint64(len(s.Content))
			e.Schema = compressed(s.Content)
		}
		if err := a.Audit(e); err != nil {
			return fmt.Errorf("store the schema %s: %w", s.Name, err)
		}
		a.opts.Log.Info("the schema is stored", "channel", channel, "file", s.Name)
	}
	return nil
}

// Schemas returns the stored schemas for a recording, the preferred one first. These are those of
// its channel, and then those of other channels with the same feed, each with the newest first.
// An error says that some may be missing. The others are returned with it, and are intact.
func (v *View) Schemas() ([]Schema, error) {
	entries, err := v.Archive().schemaEntries()
	entries = resolveHashes(entries, v.Feed().Venue().Name)
	ofChannel := slices.DeleteFunc(slices.Clone(entries), func(e AuditEntry) bool { return !v.InChannel(e.Channel) })
	// The last entries are preferred, so those of the channel are repeated at the end.
	return decodeSchemas(append(entries, ofChannel...), v.Feed().Venue().Name), err
}

// CopySchemasFrom stores the schemas of another copy of a recording for ours, unless it has them.
func (v *View) CopySchemasFrom(theirs *View) error {
	known, _ := v.Schemas()                                         // A damaged one is replaced.
	offered, _ := theirs.Schemas()                                  // A damaged one is of no use.
	missing := distinct(slices.Concat(known, offered))[len(known):] // The known ones are distinct, and come first.
	return v.Archive().StoreSchemas(v.Info().BaseChannel(), v.Feed().Venue().Name, missing)
}

var errSchemaLost = errors.New(disk.AuditFile + " has damaged lines, which may have held a schema")

// schemaEntries returns the entries with a schema, the oldest first. With an intact index,
// its cost does not grow with the audit log.
func (a *Archive) schemaEntries() ([]AuditEntry, error) {
	if entries, ok := a.schemas.read(a); ok {
		return entries, nil
	}
	entries, breaks, err := a.backend.AuditLog(history.WithoutRecordings)
	entries = slices.DeleteFunc(slices.Clone(entries), func(e AuditEntry) bool { return e.Event != history.AuditSchema })
	if slices.ContainsFunc(breaks, func(b Break) bool { return !b.Acknowledged }) && err == nil {
		err = errSchemaLost
	}
	return entries, err
}

// A schemaCache has the entries with a schema that were read from the audit log so far. Each channel has its own line and
// needs those of all others, so without the cache a capture of many channels would read them again for each one.
type schemaCache struct {
	mu      sync.Mutex
	offsets []int64 // of the lines in the log, as the index has listed them last
	entries []AuditEntry
}

// read returns all entries with a schema, and reads only the lines that are new. If the second result is false, the
// entries may be incomplete, and the caller must read the whole log.
func (l *schemaCache) read(a *Archive) ([]AuditEntry, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	added, ok := a.indexedEntries(func(x *index.Index) []int64 {
		n := len(l.entries)
		// If the cached lines no longer have the same offsets, the log was replaced, and all are read again.
		if isReplaced := !slices.Equal(l.offsets[:n], x.Schemas[:min(n, len(x.Schemas))]); isReplaced {
			l.entries = nil
		}
		l.offsets = x.Schemas
		return l.offsets[len(l.entries):]
	})
	l.entries = append(l.entries, added...)
	return slices.Clone(l.entries), ok
}

// indexedEntries reads the lines of the audit log whose offsets the index has. If ok is false, the result may be incomplete,
// and the caller must read the whole log.
func (a *Archive) indexedEntries(offsets func(*index.Index) []int64) (entries []AuditEntry, ok bool) {
	if a.local == nil { // Only an archive in a directory has an index.
		return nil, false
	}
	x, err := a.local.index()
	if err != nil {
		return nil, false
	}
	err = history.ReadLines(a.local.disk, offsets(x), func(e AuditEntry, _ int64) { entries = append(entries, e) })
	return entries, err == nil && !x.HasGaps // A lost line of the log may have been one of these.
}

// resolveHashes replaces each entry that has only the hash of a schema by the feed's last entry with the content. It keeps
// the channel of the entry.
func resolveHashes(entries []AuditEntry, feed string) []AuditEntry {
	type key struct{ feed, sha256 string }
	files := map[key]AuditEntry{}
	for _, e := range entries {
		files[key{e.Feed, e.SHA256}] = e
	}
	for i, e := range entries {
		if hasOnlyHash := e.Feed == ""; hasOnlyHash {
			entries[i] = files[key{feed, e.SHA256}]
			entries[i].Channel = e.Channel
		}
	}
	return entries
}

// decodeSchemas returns each schema of a feed once, that of the last entry first.
func decodeSchemas(entries []AuditEntry, feed string) (schemas []Schema) {
	for _, e := range slices.Backward(entries) {
		if e.Feed != feed || slices.ContainsFunc(schemas, Schema{SHA256: e.SHA256}.equals) {
			continue
		}
		schemas = append(schemas, NewSchema(e.Name, decompressed(e.Schema)))
	}
	return schemas
}

// distinct returns the first of all equal schemas.
func distinct(schemas []Schema) (firsts []Schema) {
	for _, s := range schemas {
		if !slices.ContainsFunc(firsts, s.equals) {
			firsts = append(firsts, s)
		}
	}
	return firsts
}

func compressed(content []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(content) // A buffer takes everything.
	_ = w.Close()
	return b.Bytes()
}

// decompressed returns what it can read. The checksum of its line has shown that the schema is intact.
func decompressed(stored []byte) []byte {
	r, err := gzip.NewReader(bytes.NewReader(stored))
	if err != nil {
		return nil
	}
	content, _ := io.ReadAll(io.LimitReader(r, MaxSchema))
	return content
}
