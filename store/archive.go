package store

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

const (
	openTables   = 64  // segments that are kept open
	cachedBlocks = 128 // decoded extents that are kept, about 64 MB at most
)

// Archive is an open archive. It is safe for concurrent use.
type Archive struct {
	backend Backend
	local   *directory              // the backend, or nil if that is no directory
	opts    Options                 // as at the start
	tuned   atomic.Pointer[Options] // with the changes of Tune
	writer  *writer                 // nil unless it was opened with OpenWriter
	sealer  *sealer                 // nil like writer

	tables *lru.Cache[*storedSegment, *segment.Table]
	blocks *lru.Cache[Block, []moldcast.Piece]
	seals  *traffic.Cache[*storedSegment] // separate, so that a timeline takes nothing away from requests

	catalogue catalogue   // only a directory uses it
	outlines  outlines    // likewise
	schemas   schemaLines // likewise

	closed    atomic.Bool
	closeOnce sync.Once

	changeMu sync.Mutex // held by View.Change

	mu       sync.RWMutex // never held during I/O
	views    map[Ref]*View
	named    map[moldcast.Session][]*View // loaded views; a slice is never changed
	followed map[moldcast.Session]Ref     // one recording of each name; see IsFollowed
}

// Open opens an existing archive in a directory, for everything except Record and Seal.
// Reading changes only caches, and finishes an interrupted backup into dir. Errors wrap ErrNotArchive if dir is no archive.
func Open(dir string, o Options) (*Archive, error) {
	a, err := newLocalArchive(dir, o)
	if err != nil {
		return nil, err
	}
	if err := a.local.disk.MergeIncoming(); err != nil {
		a.opts.Log.Warn("the newest files may seem to be missing", "err", err)
	}
	if err := identity.CheckRoot(a.local.disk); err != nil {
		return nil, err
	}
	return a, nil
}

// OpenWriter opens an archive for recording. It creates the archive if dir is
// empty or does not exist. Journals that other processes left behind are sealed
// in the background. Errors wrap ErrNotArchive if dir contains other files.
func OpenWriter(dir string, o Options) (*Archive, error) {
	a, err := newLocalArchive(dir, o)
	if err != nil {
		return nil, err
	}
	if err := a.local.disk.MergeIncoming(); err != nil {
		return nil, err
	}
	if err := a.local.identity.Initialize(); err != nil {
		return nil, err
	}
	root, err := a.local.disk.Anchor()
	if err != nil {
		return nil, err
	}
	a.writer = newWriter(a)
	a.sealer = newSealer(a)
	a.writer.start(root)
	go a.sealer.Run(background.Schedule{Every: sealEvery, Longest: maxSealDelay}, a.sealer.pass)
	return a, nil
}

// CheckOwner fails for root if dir belongs to another user, who could not write root's files.
func CheckOwner(dir string) error { return disk.Dir{FS: vfs.Default, Root: dir}.CheckOwner() }

// OpenBackend returns an Archive that lies in another place than a directory. It does
// not call the backend, which fills the Archive later with Show.
func OpenBackend(b Backend, o Options) *Archive {
	a := newArchive(o)
	a.backend = b
	return a
}

func newLocalArchive(dir string, o Options) (*Archive, error) {
	if strings.HasPrefix(dir, "s3://") { // It is a valid path, but nobody means it as one.
		return nil, fmt.Errorf("%s: %w", dir, ErrInBucket)
	}
	a := newArchive(o)
	a.local = newDirectory(a, dir)
	a.backend = a.local
	return a, nil
}

func newArchive(o Options) *Archive {
	o = o.withDefaults()
	a := &Archive{
		opts:     o,
		seals:    traffic.NewCache[*storedSegment](),
		views:    map[Ref]*View{},
		followed: map[moldcast.Session]Ref{},
		named:    map[moldcast.Session][]*View{},
	}
	a.tuned.Store(&o)
	// The constructors fail only for sizes below 1.
	a.tables, _ = lru.NewWithEvict(openTables, func(_ *storedSegment, t *segment.Table) { t.Close() })
	a.blocks, _ = lru.New[Block, []moldcast.Piece](cachedBlocks)
	return a
}

// Dir returns the directory of the archive, or the URL of its bucket.
func (a *Archive) Dir() string { return a.backend.Name() }

// Options returns the options with their defaults.
func (a *Archive) Options() Options { return *a.tuned.Load() }

// Now returns the time of Options.Clock. Only this time may be compared with stored ones.
func (a *Archive) Now() time.Time { return a.opts.Clock() }

// Backend returns the place of the archive, for the jobs.
func (a *Archive) Backend() Backend { return a.backend }

// Disk returns the directory of the archive, for the jobs, or ErrInBucket.
func (a *Archive) Disk() (disk.Dir, error) {
	if a.local == nil {
		return disk.Dir{}, ErrInBucket
	}
	return a.local.disk, nil
}

// Close makes everything durable and releases all files and locks. It does not
// seal, and it interrupts a running seal or upload. It returns Err.
func (a *Archive) Close() error {
	a.closeOnce.Do(func() {
		a.closed.Store(true)
		a.opts.Remote.Close()
		if a.writer != nil {
			// The sealer stops first, because its unfinished file may fill the disk.
			a.sealer.Stop()
			a.writer.stop()
		}
		if a.local != nil {
			a.local.close()
		}
		a.tables.Purge()
	})
	return a.Err()
}

// LockChannel reserves a channel for this capture until Close or UnlockChannel. The error wraps
// ErrLocked if another capture has reserved it.
// The name must be valid.
func (a *Archive) LockChannel(channel string) error {
	if a.writer == nil {
		return errNotWriter
	}
	err := a.local.channels.Claim(a.local.disk, disk.RecordingsDir+"/"+channel)
	if err == ErrLocked {
		return fmt.Errorf("%w: channel %s of %s is being captured already", err, channel, a.Dir())
	}
	return err
}

// UnlockChannel undoes Archive.LockChannel, if that has succeeded. The archive must be a directory.
func (a *Archive) UnlockChannel(channel string) {
	a.local.channels.ReleaseOne(disk.RecordingsDir + "/" + channel)
}

// View returns a recording as it is now. Errors wrap ErrNotFound if the archive
// does not have it.
func (a *Archive) View(r Ref) (*View, error) {
	if err := a.checkExists(r); err != nil {
		return nil, err
	}
	v := a.view(r)
	return v, v.Refresh()
}

func (a *Archive) checkExists(r Ref) error {
	_, err := a.Find(r.String())
	return err
}

// Loaded returns a recording as it was last read, without using the disk. It is
// empty unless Sessions, View or Refresh has read the recording.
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

// sortedViews sorts a list, and removes its repetitions.
func sortedViews(views []*View) []*View {
	slices.SortFunc(views, compareViews)
	return slices.Compact(views)
}

func compareViews(x, y *View) int { return x.ref.Compare(y.ref) }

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

// dropView forgets a recording that no longer exists, unless a journal still holds it.
func (a *Archive) dropView(v *View) {
	stored := v.contents()
	if v.Activity().Local || len(stored.runs) > 0 {
		return
	}
	for _, s := range stored.segments {
		a.tables.Remove(s)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.views, v.ref)
	a.named[v.ref.Session] = slices.DeleteFunc(slices.Clone(a.named[v.ref.Session]), func(o *View) bool { return o == v })
}

// Refresh loads all recordings and reads what other processes have added or
// removed. The first call scans all journals. Later calls are cheap enough for
// twenty a second. A recording that cannot be read has the reason in Info.Fault.
func (a *Archive) Refresh() error { return a.load(nil, OwnFiles) }

func (a *Archive) load(views []*View, depth Depth) error {
	_, err := a.backend.Load(views, depth)
	return err
}

// Load loads some recordings, or all, to a depth. Errors wrap ErrNotFound for an unknown one.
func (a *Archive) Load(depth Depth, refs ...Ref) (Shared, error) {
	var views []*View
	for _, r := range sorted(slices.Clone(refs)) {
		if err := a.checkExists(r); err != nil {
			return Shared{}, err
		}
		views = append(views, a.view(r))
	}
	return a.backend.Load(views, depth)
}

// TakeInventory loads some recordings, or all, and compares them with the audit log. Their
// Views then show holds, differences, and the holes of deleted files. A deleted recording
// can then be found. The first call reads the whole log, and later ones its new lines.
func (a *Archive) TakeInventory(refs ...Ref) error {
	_, err := a.Load(Audited, refs...)
	return err
}

// Prepare is TakeInventory for a reader of some recordings. While the recordings agree with their own lines of
// the audit log, it reads no others. So it knows only the damage of that log that was found before.
func (a *Archive) Prepare(refs ...Ref) error {
	_, err := a.Load(Compared, refs...)
	return err
}

// Sessions describes all recordings, by channel, session and take.
func (a *Archive) Sessions() ([]Info, error) {
	if err := a.TakeInventory(); err != nil {
		return nil, err
	}
	return infosOf(a.Views()), nil
}

func infosOf(views []*View) []Info {
	infos := []Info{}
	for _, v := range views {
		infos = append(infos, v.Info())
	}
	return infos
}

// Audit appends an entry to the audit log, durably. It sets Prev, Time and Node.
func (a *Archive) Audit(e AuditEntry) error { return a.backend.Write(new(a.stamped(e)), nil, nil) }

// stamped returns an entry with the time and the node that the audit log stores.
func (a *Archive) stamped(e AuditEntry) AuditEntry {
	e.Prev = ""
	e.Time = a.opts.Clock().UTC()
	e.Node = a.opts.Node
	return e
}

// AuditLog returns the intact entries of the audit log and the breaks of its
// chain. The chain cannot show that whole lines were removed from its end.
func (a *Archive) AuditLog() ([]AuditEntry, []Break, error) { return a.backend.AuditLog(nil) }
