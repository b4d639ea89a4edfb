package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/bucket"
)

const (
	openTables   = 64  // segments that are kept open
	cachedBlocks = 128 // decoded extents that are kept, about 64 MB at most

	// fullRefreshEvery bounds the time until Refresh sees recordings that were
	// copied into the archive or deleted by hand.
	fullRefreshEvery = 10 * time.Second
)

// Archive is an open archive. It is safe for concurrent use.
type Archive struct {
	dir      directory
	opts     Options
	writer   *writer   // nil unless it was opened with OpenWriter
	sealer   *sealer   // nil like writer
	uploader *uploader // nil unless there is a writer and Options.Bucket
	catalog  *catalog  // nil unless the archive is a bucket
	buckets  buckets
	audited  auditedHolds
	tables   *lru.Cache[*segment, *table]
	blocks   *lru.Cache[Block, []moldcast.Piece]
	seals    *sealCache

	closed     atomic.Bool
	closeOnce  sync.Once
	free       atomic.Int64 // bytes on the disk at the last checkFree
	clockSteps atomic.Int64 // that Prune has logged

	// These order the goroutines of this process; flock orders the processes.
	identityMu sync.Mutex // archive.json
	changeMu   sync.Mutex // holds, removals and snapshots
	appendMu   sync.Mutex // manifests and the audit log
	uploadMu   sync.Mutex // uploads

	refreshMu   sync.Mutex
	refreshed   fingerprint // at the last refresh of all recordings
	refreshedAt time.Time

	listMu sync.Mutex // held by listJournals

	mu       sync.RWMutex // never held during I/O
	views    map[Ref]*View
	named    map[moldcast.Session][]*View // loaded views; a slice is never changed
	journals map[uint64]*journal
	channels []vfs.File // locked directories
}

// Open opens an existing archive for everything except Record and Seal. Reading
// changes no file. Errors wrap ErrNotArchive if dir is no archive.
//
// The archive may also be s3://BUCKET/PREFIX. It then combines the segments of all
// nodes, unless the URL ends with the ID of one.
func Open(dir string, o Options) (*Archive, error) {
	if bucket.IsURL(dir) {
		return openBucket(dir, o)
	}
	a, err := newArchive(dir, o)
	if err != nil {
		return nil, err
	}
	_, err = a.readIdentity()
	switch {
	case err == nil:
	case err != errIdentity:
		return nil, err
	case a.dir.missing("."):
		return nil, fmt.Errorf("%w: %s does not exist; check --archive", ErrNotArchive, dir)
	case a.dir.missing(recordingsDir):
		return nil, fmt.Errorf("%w: %s has no %s; check --archive", ErrNotArchive, dir, identityFile)
	}
	return a, nil
}

// OpenWriter opens an archive for recording. It creates the archive if dir is
// empty or does not exist. Journals that other processes left behind are sealed
// in the background. Errors wrap ErrNotArchive if dir contains other files.
func OpenWriter(dir string, o Options) (*Archive, error) {
	if bucket.IsURL(dir) {
		return nil, fmt.Errorf("%s: %w", dir, ErrInBucket)
	}
	a, err := newArchive(dir, o)
	if err != nil {
		return nil, err
	}
	if a.opts.Bucket != "" {
		if _, err := a.bucket(a.opts.Bucket); err != nil {
			return nil, err // The environment is wrong, and no retry would help.
		}
	}
	if err := a.initialize(); err != nil {
		return nil, err
	}
	root, err := a.dir.open(".")
	if err != nil {
		return nil, err
	}
	a.writer, a.sealer = newWriter(a), newSealer(a)
	a.writer.start(root)
	go a.sealer.run()
	if a.opts.Bucket != "" {
		a.uploader = &uploader{archive: a, done: make(chan struct{})}
		go a.uploader.run()
	}
	return a, nil
}

func newArchive(dir string, o Options) (*Archive, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	a := &Archive{
		dir:      directory{o.FS, dir},
		opts:     o,
		seals:    newSealCache(),
		views:    map[Ref]*View{},
		named:    map[moldcast.Session][]*View{},
		journals: map[uint64]*journal{},
	}
	a.free.Store(math.MaxInt64)
	a.buckets.cache = bucket.NewCache(o.CacheDir, o.CacheSize, o.Log)
	a.buckets.ctx, a.buckets.cancel = context.WithCancel(cmp.Or(o.Interrupt, context.Background()))
	// The constructors fail only for sizes below 1.
	a.tables, _ = lru.NewWithEvict(openTables, func(_ *segment, t *table) { t.close() })
	a.blocks, _ = lru.New[Block, []moldcast.Piece](cachedBlocks)
	return a, nil
}

// initialize creates the parts of the archive that do not exist.
func (a *Archive) initialize() error {
	_, identityErr := a.readIdentity()
	if identityErr != nil && identityErr != errIdentity {
		return identityErr
	}
	names, err := a.dir.list(".")
	if err != nil {
		return err
	}
	if identityErr != nil && !(slices.Contains(names, journalDir) && slices.Contains(names, recordingsDir)) {
		for _, name := range names {
			if !slices.Contains([]string{journalDir, recordingsDir, identityFile + tempSuffix, "lost+found"}, name) {
				return fmt.Errorf("%w: %s is not empty and has no valid %s; check --archive", ErrNotArchive, a.Dir(), identityFile)
			}
		}
	}
	var changed []string // directories outside the archive that get a new entry
	for dir := "."; a.dir.missing(dir) && len(changed) < len(a.Dir()); dir += "/.." {
		changed = append(changed, dir+"/..")
	}
	for _, dir := range []string{recordingsDir, journalDir} {
		if err := a.dir.fs.MkdirAll(a.dir.path(dir), 0o755); err != nil {
			return err
		}
	}
	for _, dir := range changed {
		if err := a.dir.sync(dir); err != nil {
			return err
		}
	}
	// The write also shows at once whether the archive is read-only. A full
	// disk is no reason to refuse the start.
	if _, err := a.updateIdentity(func(*identity) {}); err != nil && !diskFull(err) {
		return fmt.Errorf("archive %s cannot be written: %w", a.Dir(), err)
	}
	return nil
}

// Dir returns the directory of the archive, or the URL of its bucket.
func (a *Archive) Dir() string {
	if a.catalog != nil {
		return a.catalog.bucket.URL(a.catalog.only)
	}
	return a.dir.root
}

// Close makes everything durable and releases all files and locks. It does not
// seal, and it interrupts a running seal or upload. It returns Err.
func (a *Archive) Close() error {
	a.closeOnce.Do(func() {
		a.closed.Store(true)
		if a.buckets.cancel(); a.uploader != nil {
			<-a.uploader.done
		}
		if a.writer != nil {
			// The sealer stops first, because its unfinished file may fill the disk.
			a.sealer.cancel()
			<-a.sealer.done
			a.writer.stop()
		}
		for _, j := range a.openJournals() {
			j.close()
		}
		a.tables.Purge()
		a.mu.Lock()
		defer a.mu.Unlock()
		for _, f := range a.channels {
			_ = unlock(f) // Nothing was written to it.
		}
	})
	return a.Err()
}

// LockChannel reserves a channel for this capture until Close. The error wraps
// ErrLocked if another capture has reserved it.
func (a *Archive) LockChannel(channel string) error {
	if !ValidChannel(channel) {
		return fmt.Errorf("%q is not a valid channel name", channel)
	}
	f, err := a.dir.claim(recordingsDir + "/" + channel)
	if errors.Is(err, ErrLocked) {
		return fmt.Errorf("%w: channel %s of %s is being captured already", err, channel, a.Dir())
	}
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.channels = append(a.channels, f)
	return nil
}

// View returns a recording as it is now. Errors wrap ErrNotFound if the archive
// does not have it.
func (a *Archive) View(r Ref) (*View, error) {
	if !r.valid() || a.dir.missing(r.dir()) {
		if _, err := a.Find(r.String()); err != nil {
			return nil, err
		}
	}
	v := a.view(r)
	return v, v.Refresh()
}

// Loaded returns a recording as it was last read, without using the disk. It is
// empty unless Sessions, View, Verify or Refresh has read the recording.
func (a *Archive) Loaded(r Ref) *View { return a.view(r) }

// view returns the one View of a recording, which may not be loaded yet.
func (a *Archive) view(r Ref) *View {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.views[r] == nil {
		a.views[r] = newView(a, r)
	}
	return a.views[r]
}

// Views lists the loaded recordings by channel, session and take.
func (a *Archive) Views() (views []*View) {
	a.mu.RLock()
	for _, named := range a.named {
		views = append(views, named...)
	}
	a.mu.RUnlock()
	slices.SortFunc(views, compareViews)
	return views
}

func compareViews(x, y *View) int { return x.ref.compare(y.ref) }

// Named lists the loaded recordings of a session name by channel and take. It
// neither allocates nor reads the disk. The caller must not change the slice.
func (a *Archive) Named(s moldcast.Session) []*View {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.named[s]
}

// addLoaded adds a view to Named and Views.
func (a *Archive) addLoaded(v *View) {
	a.mu.Lock()
	defer a.mu.Unlock()
	named := a.named[v.ref.Session]
	if i, found := slices.BinarySearchFunc(named, v, compareViews); !found && a.views[v.ref] == v {
		a.named[v.ref.Session] = slices.Insert(slices.Clip(named), i, v)
	}
}

// dropView forgets a recording whose directory was deleted by hand, unless a
// journal still holds it.
func (a *Archive) dropView(v *View) {
	if v.Activity().Local || len(v.contents().runs) > 0 {
		return
	}
	for _, s := range v.contents().segments {
		a.tables.Remove(s)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.views, v.ref)
	a.named[v.ref.Session] = slices.DeleteFunc(slices.Clone(a.named[v.ref.Session]), func(o *View) bool { return o == v })
}

// A fingerprint changes whenever a process has changed a manifest, because such
// a process also removes a journal or appends to the audit log.
type fingerprint struct {
	lastJournal uint64
	journals    string
	auditSize   int64
}

// Refresh loads all recordings and reads what other processes have added or
// removed. The first call scans all journals. Later calls are cheap enough for
// twenty a second. A recording that cannot be read has the reason in Info.Fault.
func (a *Archive) Refresh() error { return a.refresh(false) }

func (a *Archive) refresh(all bool) error {
	a.refreshMu.Lock()
	defer a.refreshMu.Unlock()
	// An error here changes the fingerprint, and the reads below report it.
	id, _ := a.readIdentity()
	names, _ := a.dir.list(journalDir)
	auditSize, _ := a.dir.size(auditFile)
	now := fingerprint{id.LastJournal, strings.Join(names, " "), auditSize}
	all = all || now != a.refreshed || time.Since(a.refreshedAt) >= fullRefreshEvery

	var refs []Ref
	if all {
		loaded := a.Views()
		var err error
		if refs, err = a.refs("", ""); err != nil {
			return err
		}
		for _, v := range loaded {
			if _, found := slices.BinarySearchFunc(refs, v.ref, Ref.compare); !found {
				a.dropView(v)
			}
		}
	}
	journals, err := a.listJournals()
	if err != nil {
		return err
	}
	for _, j := range journals {
		// An error is kept by the journal, and its recordings report it.
		_ = j.scan()
		for _, r := range j.table().runs {
			refs = append(refs, r.ref)
		}
	}
	for _, r := range refs {
		_ = a.view(r).load() // The error is in Info.Fault.
	}
	if all {
		a.refreshed, a.refreshedAt = now, time.Now()
	}
	return nil
}
