// Package repair fills the holes and the damaged ranges of a recording from request
// servers, recovery streams, the venues' own servers and other archives.
//
// A [Job] repairs one recording, and a [Sync] fetches all that another site has and we lack. Both store through a filler (fill.go).
//
// A session name does not identify its messages, because a sender may restart under
// the same name. Each restart begins a new take. A doubt records that a restart or a loss is possible at some place, and a
// fault that a file is damaged or missing.
//
// So that two takes are never mixed, each source is first compared with up to 4,096 stored messages
// on each side of every hole. One difference ends its use. For a venue's feed, a source
// that has none of those messages is not used. At a venue's own server each request costs
// quota, so only 32 messages on each side of one hole and the 32 highest ones are compared.
//
// The missing messages are then stored by the rule of package continuity (answers.go). An archive is
// one long answer, except where it has a doubt itself. Each fill is recorded with its source.
//
// The messages before a late join are fetched too, if a source matches all of the
// first 4,096 stored messages. They are optional, so a source that lacks them is only
// logged. A source with another take is a failure, unless another source has them.
//
// An archive or one of our nodes is a site: it also lists what it holds (site.go). "Ours" and "theirs" are the recordings of
// the two sites. A pairing finds those that are the same take (pairing.go), and a Sync creates the others (sync.go).
// A site also shows when it has received the feed (evidence.go). A copy keeps the doubts of its source (doubts.go).
//
// One of our recordings may turn out to mix two takes (mixes.go), or to repeat another one (repeated.go). It is then
// redundant: its messages are copied into one recording for each take (split.go), and it leaves the verdict (retire.go).
//
// Beside a capture, the changes go through that process (writer.go).
//
// A repair also ends the doubts and faults that a source proves harmless (prove.go). A
// person can accept the others (accept.go). Holes can only be filled.
package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/restore"
	"github.com/moldtape/moldtape/store/verify"
)

// ErrSameArchive means that a source is the archive that is to be repaired.
var ErrSameArchive = errors.New("this is the archive to repair; want another one")

// A Job repairs one recording for the command repair. It runs these steps:
//
//  1. Verify the recording, which turns each damaged block into a hole.
//  2. Replace damaged files with exact copies from other archives.
//  3. Fill the holes from each source in turn, and compare what is in doubt.
//  4. Seal, and end the faults that are proved harmless or that the user accepts.
//
// Call Select, add the sources in the order of their use, and call Run and Close. Only Accept, Silent, Synced and KeepsOpen
// are optional.
type Job struct {
	By  string // the user, for the audit log
	Log *slog.Logger

	// Accept, if set, is the reason for which the user accepts what cannot be proved.
	Accept string

	// Silent is the Report.Silent of the previous job. A server that has not answered there is down, or has other channels.
	// It gets only a tenth of its timeout, so that it does not delay each of many recordings.
	Silent []string

	// Synced is what a Sync has done just before. The report includes it.
	Synced Result

	// Hurry is the context of the last seal and of the upload. These also run after an interruption, so they need their own.
	Hurry context.Context

	// Progress begins to show the progress of a step.
	Progress func(step string) (update func(store.Progress), end func())

	// Upload runs after the last seal.
	Upload func(context.Context, *store.Archive) error

	// Open opens a source that is an archive.
	Open func(name string) (*store.Archive, error)

	// KeepsOpen leaves it to the caller to close the archive and the sources of Open. The next job then need not read their audit logs again.
	KeepsOpen bool

	ours          *store.View // the recording that Select has chosen
	oursDir       string
	sources       []source
	archives      []*archiveSource // a subset of sources
	opened        []*store.Archive
	restoredLines []restore.Restored // of the audit log

	hasReached bool // A source has answered.
}

// Report is the result of a Job, and the output of "repair --json".
type Report struct {
	Session      string             `json:"session"`
	OK           bool               `json:"ok"`
	Verdict      store.Verdict      `json:"verdict"`                // after the repair
	Segments     []restore.Restored `json:"segments,omitempty"`     // replaced by their exact copies
	AuditLog     []restore.Restored `json:"audit_log,omitempty"`    // runs of damaged lines, replaced by their exact copies
	Snapshots    []Restored         `json:"snapshots,omitempty"`    // copied from another archive
	Acknowledged []store.Fault      `json:"acknowledged,omitempty"` // faults that are proved to cost no message
	Accepted     []string           `json:"accepted,omitempty"`     // faults and doubts without a proof
	Faults       []store.Fault      `json:"faults,omitempty"`       // that remain
	Doubts       []moldcast.Doubt   `json:"doubts,omitempty"`       // that remain open
	Silent       []string           `json:"silent,omitempty"`       // the servers that have not answered; see Job.Silent
	Result

	hasWorked  bool // The archive and all sources have worked.
	acceptable bool // --accept would end a fault that remains
}

// noteRemaining adds what a verification of the recording has found.
func (r *Report) noteRemaining(found verify.Report) {
	r.Verdict = found.Verdict
	r.Faults = found.Faults
	r.Doubts = openDoubts(found.Recordings[0].Info)
}

func openDoubts(i store.Info) []moldcast.Doubt {
	return slices.DeleteFunc(i.Doubts, func(d moldcast.Doubt) bool { return d.State != moldcast.Open })
}

// Select chooses the recording, and restores the audit log from the archive's own copies. The
// archive may be opened for reading, and must stay open until the sources are added.
func (j *Job) Select(a *store.Archive, ref store.Ref) (err error) {
	j.oursDir = a.Dir()
	j.restoreLog(a, a) // The source is the archive itself, with its own copies of the lines.
	j.ours, err = a.LoadOne(ref, store.WholeLog)
	return err
}

// View returns the recording that Select has chosen.
func (j *Job) View() *store.View { return j.ours }

// restoreLog replaces damaged lines of the audit log with those of source. It must run before the archive is opened for
// writing, because a writer would overwrite a damaged end of the log. After a failure, the verification reports the lines that
// are still damaged.
func (j *Job) restoreLog(a, source *store.Archive) {
	lines, err := restore.AuditLog(a, source, j.By)
	j.restoredLines = append(j.restoredLines, lines...)
	if err != nil {
		j.Log.Warn("the audit log may not be restored", "supplier", source.Dir(), "err", err)
	}
}

// AddServer adds the one request server or recovery stream that cfg names. The
// server has failed if it is silent for the timeout.
func (j *Job) AddServer(ctx context.Context, cfg receiver.Config, timeout time.Duration) {
	cfg.Log = j.Log
	s := newServer(j.ours, cfg, timeout)
	if slices.Contains(j.Silent, s.Name()) { // It has not answered the previous job.
		s.timeout /= 10
	} else if s.isStream() && j.addListed(ctx, PeerSite(cfg, timeout)) {
		return
	}
	j.sources = append(j.sources, s)
}

// addListed requests the list of a site's recordings, and adds those that hold our take as sources.
// It returns false if the list does not decide which these are, as
// with the venue's own server or another name for the channel. The caller then adds the site as a source without a list, and the repair
// reports why that cannot be used.
func (j *Job) addListed(ctx context.Context, site Site) bool {
	a, ours := j.ours.Archive(), listing.Describe(j.ours)
	calendars, _ := a.Calendars(a.Now(), store.OwnLines) // Without hours, the evidence is only less exact.
	// The list reaches beyond our last packet by newDay, the silence after which a session name counts as reused.
	q := queryFor(calendars, ours.BaseChannel(), store.Times{From: ours.From, To: ours.To + newDay})
	q.Channel = ours.Channel
	found, err := newPairing(ctx, a, site, q)
	if err != nil {
		return false
	}
	j.hasReached = true
	if err := found.setAsideMixed(ctx, a); err != nil {
		return false
	}
	pairs := found.pairsOf(ours.Ref())
	for _, p := range pairs {
		p.originals = found.originalsOf(p.theirs)

		// The times in which their capture was running are not copied. They would claim that no other session was sent then, but
		// a bucket that is opened for one recording may hide the others.
		p.theirs.Watched = nil
		for i := range p.theirs.Relayed {
			p.theirs.Relayed[i].Watched = nil
		}
		j.sources = append(j.sources, p)
		if archive, ok := p.source.(*archiveSource); ok {
			j.archives = append(j.archives, archive)
		}
	}
	// If their recordings were refused because they mix takes, the site must not be used without a list either.
	// A kept end is a recording without messages that only records a loss. It needs no source, because it is never filled.
	return len(pairs)+len(found.refused) > 0 || isKeptEnd(ours)
}

// AddArchive adds another archive or a bucket, which also supplies original times, packet
// boundaries, schemas, snapshots and lines of the audit log. The error wraps store.ErrNotFound if it lacks
// the session, unless lines were restored.
func (j *Job) AddArchive(ctx context.Context, dir string) error {
	theirs, _ := os.Stat(dir) // Open reports a missing directory.
	if ours, _ := os.Stat(j.oursDir); os.SameFile(ours, theirs) {
		return ErrSameArchive
	}
	a, err := j.Open(dir)
	if err != nil {
		return err
	}
	j.restoreLog(j.ours.Archive(), a)
	j.opened = append(j.opened, a)
	j.hasReached = true
	// The list is matched by times, which a damaged recording may have lost. matchingTake needs only messages.
	if j.ours.Info().Fault == "" && j.addListed(ctx, ArchiveSite(a, a.Dir())) {
		return nil
	}
	v, err := matchingTake(ctx, a, j.ours)
	if err != nil {
		if len(j.restoredLines) > 0 && errors.Is(err, store.ErrNotFound) {
			return nil
		}
		return err
	}
	src := &archiveSource{a.Dir(), listing.Describe(v)}
	j.sources = append(j.sources, src)
	j.archives = append(j.archives, src)
	return nil
}

// Close closes the sources.
func (j *Job) Close() {
	for _, src := range j.sources {
		src.Close()
	}
	for _, a := range j.opened {
		_ = j.release(a) // It was only read.
	}
}

// release closes a unless KeepsOpen is set, and returns its error.
func (j *Job) release(a *store.Archive) error {
	if j.KeepsOpen {
		return a.Err()
	}
	return a.Close()
}

// Run repairs the recording in a, which is opened for writing, and closes a unless KeepsOpen is set. It
// fails if holes, faults or open doubts remain. The report is nil if the repair could not begin.
// What was filled before an error or an interruption is kept.
func (j *Job) Run(ctx context.Context, a *store.Archive) (*Report, error) {
	report, err := j.repair(ctx, a)
	if report != nil {
		uploadErr := j.Upload(j.Hurry, a) // Even a failed repair may have filled some holes.
		if err == nil {
			err = uploadErr
		}
	}
	closeErr := j.release(a)
	if err == nil {
		err = closeErr
	}
	if report == nil {
		return nil, err
	}
	if err == nil {
		err = j.whatRemains(report)
		report.hasWorked = len(report.Faults)+len(report.failures) == 0
	}
	report.OK = err == nil
	return report, err
}

func (j *Job) repair(ctx context.Context, a *store.Archive) (*Report, error) {
	// Journals that a crash left behind must not change during the verification.
	if err := j.seal(ctx, a); err != nil {
		return nil, err
	}
	// The verification turns each damaged block into a hole.
	found, err := j.verify(ctx, a)
	if err != nil {
		return nil, err
	}
	report := &Report{Session: j.ours.Ref().String(), AuditLog: j.restoredLines, Holes: found.Recordings[0].Holes, Filled: []store.Fill{}}
	found, err = j.restoreFiles(ctx, a, found, report)
	if err != nil {
		return nil, err
	}
	if j.isPatch(a) { // The local copy of a bucket does not show all faults of the bucket.
		found.Faults = append(found.Faults, j.ours.Info().Faults...)
	}
	f := newFiller(j.Log, j.By, found)
	err = f.runOn(ctx, remote.DialerOf(a), viewOf(found), j.sources)
	if f.w == nil { // The recording could not be opened.
		return nil, err
	}
	if err == nil {
		err = settleStrays(ctx, a, remote.DialerOf(a), f.w.Ref().Channel, f.w.View().PacketTimes())
	}
	j.hasReached = j.hasReached || slices.ContainsFunc(j.sources, func(src source) bool { return f.reaches(ctx, src) })
	report.Result = f.Result.after(report.Result).after(j.Synced) // This combines the three results.
	report.Silent = slices.Compact(slices.Sorted(slices.Values(append(f.unreachable, j.Silent...))))
	sealErr := j.seal(j.Hurry, a) // What was filled before an error is kept.
	report.Verdict = f.w.View().Info().Verdict
	if err := cmp.Or(err, sealErr); err != nil {
		return report, err
	}
	return report, j.settle(ctx, f.w.View(), found, f.proof, report)
}

// restoreFiles copies segments, schemas and snapshots from other archives. It returns found, or a new verification if it has
// restored a segment.
func (j *Job) restoreFiles(ctx context.Context, a *store.Archive, found verify.Report, r *Report) (_ verify.Report, err error) {
	v := viewOf(found)
	var sources []*store.View
	for _, src := range j.archives {
		sources = append(sources, src.View)
		if err := v.CopySchemasFrom(src.View); err != nil {
			return found, err
		}
	}
	holes := v.Holes()
	r.Segments, err = restore.Segments(ctx, v, found.Faults, sources, j.By)
	if err != nil {
		return found, err
	}
	if len(r.Segments) > 0 {
		found, err = j.verify(ctx, a)
		if err != nil {
			return found, err
		}
		r.countRestored(holes, viewOf(found).Coverage())
	}
	r.Snapshots, err = j.restoreSnapshots(ctx, a)
	return found, err
}

// countRestored counts the messages of earlier holes that the restored segments have filled.
func (r *Report) countRestored(holes []moldcast.Hole, held []moldcast.Range) {
	back := intersect(rangesOf(mergeAdjacent(holes)), setOf(held))
	var counted moldcast.Set
	for _, s := range r.Segments {
		for _, part := range intersect(back, setOf(counted.Missing(s.Bounds))) {
			r.Messages += part.Len()
			r.Filled = append(r.Filled, store.Fill{FirstSeq: part.First, LastSeq: part.Next - 1, Source: s.Source})
		}
		counted.Add(s.Bounds)
	}
}

func (j *Job) seal(ctx context.Context, a *store.Archive) error {
	update, end := j.Progress("seal")
	defer end()
	if err := a.Seal(ctx, update); err != nil {
		return fmt.Errorf("%w; the journal is kept, and the next writing command seals it", err)
	}
	return nil
}

func (j *Job) verify(ctx context.Context, a *store.Archive) (verify.Report, error) {
	update, end := j.Progress("verify")
	defer end()
	return verify.Run(ctx, a, []store.Ref{j.ours.Ref()}, update)
}

// viewOf returns the recording that Job.verify has read. It belongs to the archive that is repaired, unlike Job.ours.
func viewOf(found verify.Report) *store.View { return found.Recordings[0].View() }

// isPatch reports whether a is a patch: a local archive that only collects what a repair adds to a bucket. It has the segments
// of the recording, but not the audit logs, so only the bucket itself shows all faults.
func (j *Job) isPatch(a *store.Archive) bool { return a.Dir() != j.oursDir }

// uploadPatch makes the bucket show what a patch has sealed.
func (j *Job) uploadPatch(a *store.Archive) error {
	if !j.isPatch(a) {
		return nil
	}
	return j.Upload(j.Hurry, a)
}

// withResult verifies the repaired recording, and passes it to use. For a patch, that is
// the recording in the bucket.
func (j *Job) withResult(ctx context.Context, a *store.Archive, use func(*store.View, verify.Report) error) error {
	if err := j.uploadPatch(a); err != nil {
		return err
	}
	if j.isPatch(a) {
		patched, err := j.Open(j.oursDir)
		if err != nil {
			return err
		}
		defer patched.Close()
		a = patched
	}
	found, err := j.verify(ctx, a)
	if err != nil {
		return err
	}
	return use(viewOf(found), found)
}

// auditFills writes one entry for all fills.
func auditFills(v *store.View, by string, filled []store.Fill) error {
	if len(filled) == 0 {
		return nil
	}
	entry := store.AuditEntry{Event: store.AuditRepair, Session: v.Ref().String(), By: by, FirstSeq: filled[0].FirstSeq}
	for _, f := range filled {
		entry.Messages += f.Seqs().Len()
		entry.FirstSeq, entry.LastSeq = min(entry.FirstSeq, f.FirstSeq), max(entry.LastSeq, f.LastSeq)
	}
	reason := plural(len(filled), "range") + " filled: " + report.DescribeFills(filled)
	entry.Reason = strings.ToValidUTF8(reason[:min(len(reason), store.MaxReason)], "")
	return v.Archive().Audit(entry)
}

// HasReached reports after Run whether any source has answered. Otherwise nothing shows that no source holds more.
func (j *Job) HasReached() bool { return j.hasReached }

// reaches reports whether a source works. If the repair has not needed a server, it requests one message from it. A venue's
// server gets no such request, because that would cost quota.
func (f *filler) reaches(ctx context.Context, src source) bool {
	if v, isVenue := src.(*venue); isVenue {
		return v.hasAnswered || !v.wasRequested // Without a request, nothing speaks against it.
	}
	if slices.Contains(f.unreachable, src.Name()) {
		return false
	}
	last := lastOf(f.w.View().Coverage(), 1)
	err := src.Reach(ctx, []moldcast.Range{last}, nil)
	if err != nil {
		f.unreachable = append(f.unreachable, src.Name())
		f.log.Warn("a supplier has failed", "recording", f.w.Ref(), "err", err)
	}
	return err == nil
}

// HasWorked reports whether the archive and all sources have worked. Holes and doubts may remain.
func (r *Report) HasWorked() bool { return r.hasWorked }

// whatRemains returns an error unless the recording is sound.
func (j *Job) whatRemains(r *Report) error {
	advice := "name a supplier with --from that has the same messages without the same doubt, or use --accept --reason TEXT"
	if len(r.Doubts) > 0 && !slices.ContainsFunc(r.Doubts, func(d moldcast.Doubt) bool { return !d.ConcernsStrays() }) {
		advice = "only a take with the same bytes explains strays; repair the date from a site that has that take, or use --accept --reason TEXT"
	}
	if len(r.Faults) > 0 && verify.NeedsItsFile(r.Faults[0]) {
		advice = "no comparison can prove that; name a backup or the bucket with --from to restore damaged lines of the audit log, run `moldtape restore` for another file, or use --accept --reason TEXT"
		if bucket.IsURL(j.oursDir) {
			advice = "no comparison can prove that; restore that object, or use --accept --reason TEXT; if you delete a damaged piece of an audit log, its node uploads it again at its start"
		}
	}
	switch {
	case len(r.Remaining) > 0 && j.Accept != "":
		return fmt.Errorf("%w; a hole cannot be accepted", j.holesRemain(r))
	case len(r.Remaining) > 0:
		return j.holesRemain(r)
	case len(r.Faults) > 0 && r.acceptable:
		return fmt.Errorf("%s: %s left, the first is %v; %s", r.Session, plural(len(r.Faults), "fault"), r.Faults[0], advice)
	case len(r.Faults) > 0:
		return fmt.Errorf("%s: %s left, the first is %v", r.Session, plural(len(r.Faults), "fault"), r.Faults[0])
	case len(r.Doubts) > 0:
		return fmt.Errorf("%s: %s left, the first is %v; %s", r.Session, plural(len(r.Doubts), "doubt"), r.Doubts[0], advice)
	case !r.Verdict.Sound():
		return fmt.Errorf("%s is %s, and no repair can change that; run `moldtape verify`", r.Session, r.Verdict)
	}
	return nil
}

func (j *Job) holesRemain(r *Report) error {
	err := fmt.Errorf("%s: %s left, the first is %d..%d", r.Session, plural(len(r.Remaining), "hole"), r.Remaining[0].Range.First, r.Remaining[0].Range.Next-1)
	switch {
	case len(j.sources) == 0:
		return fmt.Errorf("%w; name a supplier of these messages with --from", err)
	case len(r.failures) == 0:
		return fmt.Errorf("%w; no supplier has sent these messages", err)
	}
	for _, failure := range r.failures {
		err = fmt.Errorf("%w; %w", err, failure)
	}
	return err
}

func plural(n int, noun string) string { return english.Plural(n, noun, "") }
