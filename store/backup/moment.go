package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/statement"
)

var errChanged = errors.New("the archive changes faster than it can be listed; run the backup again after the import or prune")

// A moment is what an archive consists of between two lines of its audit log.
//
// A backup takes no lock, so a seal or a prune may change the original while it is listed. The result could be a mix of two
// states, such as a sealed journal that is missing and its segments that were not listed yet. But such changes add a line to
// the audit log. So if the log has the same length before and after the listing, the listing shows one state.
type moment struct {
	all        store.Recordings
	recordings []recording        // those of all.Views
	statements []uint64           // the numbers of the signed statements
	shared     map[string]content // the audit log, the identity and the journals, by name
	journals   []io.Closer        // They stay open, because a seal may remove them.
}

// A recording is the sealed files of one recording at that moment.
type recording struct {
	view   *store.View
	sealed *store.Sealed
}

// read loads at least the recordings that needsView selects, and takes no lock. It returns errChanged if the audit log has grown meanwhile.
// It fails if a shared file is damaged, because no copy is sound without that.
func (m *moment) read(a *store.Archive, d disk.Dir, needsView func(*store.CachedInfo) bool) error {
	end, _ := history.End(d, disk.AuditFile) // Load reports the errors of these two files.
	id, _ := d.ReadFile(disk.IdentityFile, identity.MaxSize)
	m.shared = map[string]content{
		disk.AuditFile:    linesOf(d, disk.AuditFile, end),
		disk.IdentityFile: contentAt(bytes.NewReader(id)),
	}
	all, err := a.Load(store.Query{NeedsView: needsView})
	if err != nil {
		return err
	}
	m.all = all
	// Only the faults of the shared files are collected here, including those that no recording can be blamed for.
	faults := slices.Concat(all.Shared.Faults, all.Shared.Unassigned)
	for _, v := range all.Views {
		m.recordings = append(m.recordings, recording{v, v.Sealed()})
		faults = append(faults, v.JournalFaults()...)
	}
	m.statements, err = d.Numbers(disk.EvidenceDir, statement.TextSuffix)
	if err != nil {
		return err
	}
	if err := m.openJournals(d); err != nil {
		return err
	}
	if now, _ := history.End(d, disk.AuditFile); now != end {
		return errChanged
	}
	if len(faults) > 0 {
		return fmt.Errorf("%s is damaged, so nothing is copied: %v; run `moldtape verify`, and repair it first", d.Root, faults[0])
	}
	// A power failure must not take a line from the original that the copy has. The error is ignored, because a read-only
	// medium refuses the sync, and needs none.
	_ = d.Sync(disk.AuditFile)
	return nil
}

// openJournals opens the journals. They may still grow, but their sizes need not be fixed here. A journal's header counts its
// synced records, and is copied first, so the copy gets at least all the records that its header counts.
func (m *moment) openJournals(d disk.Dir) error {
	numbers, err := d.Numbers(disk.JournalDir, "")
	if err != nil {
		return err
	}
	for _, number := range numbers {
		name := disk.JournalName(number)
		f, err := d.Open(name)
		if disk.NotExist(err) {
			return errChanged
		}
		if err != nil {
			return err
		}
		m.journals = append(m.journals, f)
		m.shared[name] = contentAt(f)
	}
	return nil
}

func (m *moment) close() {
	for _, f := range m.journals {
		f.Close()
	}
}

// rangesIn returns the held and the pruned messages of a recording. Both are empty if the archive lacks the recording.
func rangesIn(all store.Recordings, ref store.Ref) (held, pruned []moldcast.Range) {
	v := all.View(ref)
	if v == nil {
		return nil, nil
	}
	return v.Coverage(), v.Pruned()
}
