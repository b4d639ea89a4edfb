package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// repairCommand fills the holes of recordings from other sources. Package repair does the work. The command runs it in up
// to three steps:
//
//   - For a date, syncDays first fetches what other sites hold of it, including whole sessions that this archive has
//     missed.
//   - A repair.Job then repairs each recording, and tries the sources in the order of --from.
//   - For a date, checkDates finally judges the trading hours, which decides the exit code.
//
// A hole is a range of missing messages. A doubt is a place where the sender may have restarted unnoticed, and a fault is
// damage in the archive. A source that has the same messages there proves them harmless.
type repairCommand struct {
	*env
	From   []string   `name:"from" arg:"SUPPLIER" help:"A request server, a recovery stream tcp://HOST:PORT, an archive, or a bucket."`
	Accept bool       `name:"accept" help:"Accept the doubts and faults that no supplier can disprove. The verdict is then at best intact."`
	Reason reasonText `name:"reason" arg:"TEXT" help:"Why they are accepted, for the audit log."`

	isOneOfMany bool                        // Several recordings are repaired, so a source need not suit each.
	silent      []string                    // the servers that did not answer for the previous recording; they get a shorter timeout
	synced      map[store.Ref]repair.Result // what syncDays has fetched
	hasReached  bool                        // Some source has answered, for some recording.
	leftOut     error                       // why the last syncDays could not create the missed sessions, or nil
	day         *dayArchives                // keeps the archives open while a date is repaired; nil for other names, and for a bucket
}

func newRepairCommand(e *env) command {
	c := &repairCommand{env: e}
	return command{
		use:    "repair RECORDING...",
		writes: true,
		short:  "Fill the holes and damaged ranges of recordings from a server or another archive.",
		long: `Each --from names a supplier. A supplier is refused if it differs from the stored messages next to the holes.
An unrecorded beginning or end is fetched too. Doubts and faults end if a supplier has the same messages.
For a date, nodes and archives come first, and also supply whole sessions that this archive lacks.
A failure does not stop the other recordings.
The exit code is 1 if holes, doubts or faults remain, a needed supplier is refused, or no supplier answers.
For a date, only what fails its verdict counts. Ctrl-C keeps what was filled.
A server of Cboe, NYSE or CME needs options, as in HOST:PORT,answers=GROUP:PORT,login=FILE. See "Record" in the manual.`,
		example: `moldtape repair yesterday --from 10.1.2.3:26400 --from /mnt/peer/moldtape
moldtape repair itch/000007525B --accept --reason 'the venue confirms one take'`,
		groups: []string{"Suppliers, in the order of use: from gap-timeout", "Without a proof: accept reason"},
		flags:  c,
		run: func(ctx context.Context, args []string) error {
			if c.Accept != c.Reason.isSet() {
				return usagef("--accept and --reason: want both")
			}
			if err := c.run(ctx, args); err != nil {
				return err
			}
			if len(c.From) > 0 && !c.hasReached {
				return errors.New("no supplier has answered, so one may hold messages that the archive does not know of; check each --from, and repair again")
			}
			return nil
		},
	}
}

func (c *repairCommand) run(ctx context.Context, names []string) error {
	if slices.ContainsFunc(names, store.MeansDate) && !c.cfg.InBucket() {
		c.day = &dayArchives{env: c.env, readers: map[string]*store.Archive{}}
		defer c.day.close()
	}
	if err := c.syncDays(ctx, names); err != nil {
		return err
	}
	var refs []store.Ref
	err := c.withNamed(names, func(a *store.Archive) error {
		selection, err := c.findRecordings(a, span.Request{Names: names, WithCopies: true}) // with the raw copies of single lines
		refs = selection.Refs()
		return err
	})
	if err != nil {
		return err
	}
	c.isOneOfMany = len(refs) > 1
	hasWorked := true // Neither the archive nor a supplier has failed, although holes may remain.
	failure := forEach(ctx, c.env, refs, func(ref store.Ref) error {
		report, err := c.repair(ctx, ref)
		hasWorked = hasWorked && (err == nil || report != nil && report.HasWorked())
		if report == nil {
			return err
		}
		c.silent = report.Silent
		_ = c.printResult(report, func(w io.Writer) { c.print(w, report) }) // Main reports a failed write.
		return err
	})
	dates := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !store.MeansDate(name) })
	if len(dates) == 0 || ctx.Err() != nil {
		return failure
	}
	leftOutErr := c.fetchLeftOut(ctx, names)
	err = c.withNamed(names, func(a *store.Archive) error { return c.checkDates(ctx, a, dates) })
	err = cmp.Or(err, leftOutErr)
	namesOnlyDates := len(dates) == len(names)
	if err == nil && hasWorked && namesOnlyDates {
		// The dates are sound, so failure is dropped. The holes that it names lie on other dates, or outside the trading
		// hours while the capture was stopped.
		return nil
	}
	return cmp.Or(failure, err)
}

// fetchLeftOut repeats syncDays if it could not create the missed sessions the first time. A damaged recording prevents that,
// and the repairs in between may have mended it.
func (c *repairCommand) fetchLeftOut(ctx context.Context, names []string) error {
	if c.leftOut == nil {
		return nil
	}
	c.leftOut = nil
	if err := c.syncDays(ctx, names); err != nil {
		return err
	}
	for _, ref := range slices.SortedFunc(maps.Keys(c.synced), store.Ref.Compare) {
		if c.synced[ref].Messages == 0 {
			continue
		}
		report, err := c.repair(ctx, ref)
		if report == nil {
			return err
		}
		c.print(c.stderr, report) // The JSON list on stdout has ended already. checkDates reports what remains.
	}
	return c.leftOut
}

// checkDates gives the verdicts of `verify`. They also fail for what no single recording shows, such as an outage at the close.
func (c *repairCommand) checkDates(ctx context.Context, a *store.Archive, dates []string) error {
	r, err := verify.Judge(ctx, a, verify.Request{Names: dates, Now: c.zone.Now()})
	if err != nil {
		return err
	}
	if len(c.dates) > 0 {
		c.dates.printDays(c.stderr, c.zone, r.Days)
	} else {
		printDayLines(c.stderr, c.zone, "", r.Days)
	}
	if r.Verdict.Sound() {
		return nil
	}
	return fmt.Errorf("the trading hours are still %s; `moldtape verify` says why, and another site may have the lost messages", r.Verdict)
}

// syncDays fetches what other sites hold of the days among some names. The repair of each recording reports the result.
func (c *repairCommand) syncDays(ctx context.Context, names []string) error {
	var selected span.Selection
	err := c.withNamed(names, func(a *store.Archive) error {
		for _, name := range slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !store.MeansDate(name) }) {
			s, _ := span.Select(a, span.Request{Names: []string{name}, Now: c.zone.Now(), WithCopies: true}) // A day may have no recording yet.
			selected.Days = append(selected.Days, s.Days...)
			selected.Calendars = s.Calendars
		}
		return nil
	})
	if err != nil || len(selected.Days) == 0 {
		return err
	}
	if c.cfg.InBucket() {
		c.remarkf("moldtape: a repair of a bucket adds no whole session; for those, repair the archive of a node")
		return nil
	}
	a, err := c.day.write()
	if err != nil {
		return err
	}
	defer c.day.close() // A repair may mend the audit log, which an open archive would not notice.
	s := repair.NewSync(a, who(), c.log)
	c.synced = s.Results
	for _, from := range c.From {
		err := c.syncFrom(ctx, s, from, selected)
		if err != nil && ctx.Err() == nil {
			c.log.Warn("a supplier may hold more of the day", "err", err)
		}
		if errors.Is(err, repair.ErrLeftOut) {
			c.leftOut = err
		}
	}
	c.hasReached = c.hasReached || s.HasReached
	for _, ref := range s.Redundant {
		c.remarkf("moldtape: %v mixes or repeats takes; other recordings now hold all its messages, so it is kept but not judged", ref)
	}
	return errors.Join(a.Close(), ctx.Err())
}

// syncFrom fetches the selected days from one source. It skips a request server, which cannot list its sessions.
func (c *repairCommand) syncFrom(ctx context.Context, s *repair.Sync, from string, selected span.Selection) error {
	if isArchive(from) {
		theirs, err := c.day.read(from)
		if err != nil {
			return err
		}
		return s.Days(ctx, repair.ArchiveSite(theirs, theirs.Dir()), selected)
	}
	peer, isStream, err := c.peerOf(from)
	if !isStream || err != nil {
		return nil // The repair of a recording reports the error.
	}
	return s.Days(ctx, repair.PeerSite(peer, c.cfg.Defaults.GapTimeout), selected)
}

func isArchive(from string) bool {
	info, err := os.Stat(from)
	return err == nil && info.IsDir() || bucket.IsURL(from)
}

// peerOf returns the settings of a source of the form tcp://HOST:PORT, which is the recovery stream of another node. For any
// other source, isStream is false.
func (c *repairCommand) peerOf(from string) (_ receiver.Config, isStream bool, err error) {
	addr, hasPrefix := strings.CutPrefix(from, "tcp://")
	peer, isValid := config.ParsePeer(addr)
	keys, err := c.cfg.Receiver(peer)
	return receiver.Config{Peers: keys.Peers, Host: keys.Host}, hasPrefix && isValid, err
}

// repair repairs one recording, and prints nothing. The report is nil if the repair could not begin.
func (c *repairCommand) repair(ctx context.Context, ref store.Ref) (*repair.Report, error) {
	job := &repair.Job{By: who(), Log: c.log, Hurry: c.hurry, Progress: c.progress, Upload: c.upload, Silent: c.silent}
	job.Accept = strings.TrimSpace(string(c.Reason)) // There is a reason only with --accept, and "" accepts nothing.
	defer job.Close()
	run := c.repairAlone
	if c.day != nil {
		run = c.repairInDay
	}
	report, err := run(ctx, job, ref)
	c.hasReached = c.hasReached || job.HasReached()
	return report, err
}

// repairInDay repairs one recording of a date, and leaves the archives open for the next one. It closes them if the repair has
// failed or has replaced a file, because an open archive would keep its old state.
func (c *repairCommand) repairInDay(ctx context.Context, job *repair.Job, ref store.Ref) (*repair.Report, error) {
	job.KeepsOpen = true
	job.Open = c.day.read
	reader, err := c.day.read(c.cfg.ArchiveName())
	if err != nil {
		return nil, err
	}
	if err := c.prepare(ctx, job, reader, ref); err != nil {
		return nil, err
	}
	writer, err := c.day.write()
	if err != nil {
		return nil, err
	}
	report, err := job.Run(ctx, writer)
	hasReplacedFiles := report != nil && len(report.AuditLog)+len(report.Segments) > 0
	if report == nil || writer.Err() != nil || hasReplacedFiles {
		c.day.close()
	}
	return report, err
}

// repairAlone repairs one recording with archives that are opened only for it.
func (c *repairCommand) repairAlone(ctx context.Context, job *repair.Job, ref store.Ref) (*repair.Report, error) {
	reading := c.storeOptions(store.Options{})
	reading.Interrupt = ctx
	job.Open = func(name string) (*store.Archive, error) { return bucket.Open(name, reading) }
	// The archive is only read at first, so that a wrong --archive creates nothing.
	var ours *store.View
	err := c.withRecording(ref.Exact(), func(v *store.View) error {
		ours = v
		// A source that is a bucket need only list this session, with two exceptions. If the feed has no session names (it is
		// "dated"), each site names its recordings after a date, so the source may have another name. And --accept must see all
		// damage of the audit logs, which a bucket shows only in a full listing.
		if !feed.IsDated(ours.Feed()) && !c.Accept {
			reading.Names = []string{ref.Session.String()}
		}
		return c.prepare(ctx, job, v.Archive(), ref)
	})
	if err != nil {
		return nil, err
	}
	a, remove, err := c.openRepair(ours)
	if err != nil {
		return nil, err
	}
	defer remove()
	if c.cfg.InBucket() {
		// The error of c.upload says that the messages are kept for a later upload. In a temporary archive, they are not.
		job.Upload = func(ctx context.Context, a *store.Archive) error { return bucket.Upload(ctx, a, nil) }
	}
	return job.Run(ctx, a)
}

// prepare selects the recording and its sources. It leaves out a source that cannot serve the recording, if there are other
// sources or recordings.
func (c *repairCommand) prepare(ctx context.Context, job *repair.Job, a *store.Archive, ref store.Ref) error {
	job.Synced = c.synced[ref]
	if err := job.Select(a, ref); err != nil {
		return err
	}
	ours := job.View()
	hasOthers := c.isOneOfMany || len(c.From) > 1
	for _, from := range c.From {
		err := c.addSource(ctx, job, from, ours.Feed().Name)
		if err == nil {
			continue
		}
		if !hasOthers || isUsage(ctx, err) {
			return err
		}
		c.log.Warn("a supplier does not hold the session, or cannot be used", "recording", ours.Ref(), "err", err)
	}
	return nil
}

// addSource adds one --from to a job: an archive, a recovery stream, or a request server.
func (c *repairCommand) addSource(ctx context.Context, job *repair.Job, from, feedName string) error {
	if isArchive(from) {
		if err := job.AddArchive(ctx, from); errors.Is(err, repair.ErrSameArchive) {
			return usagef("--from %s: %v", from, err)
		} else if err != nil {
			return errOtherArchive("--from", config.WithoutLogins(from), err)
		}
		return nil
	}
	if peer, isStream, err := c.peerOf(from); isStream {
		job.AddServer(ctx, peer, c.cfg.Defaults.GapTimeout)
		return err
	}
	server, err := config.ParseServer(from)
	if err == config.ErrNoServer || server.IsAtSender() { // The host "source" means the live sender, which only a capture knows.
		return usagef("--from %q: want the IPv4 HOST:PORT of a request server, tcp://HOST:PORT, an existing directory of an archive, or s3://BUCKET/PREFIX", config.ShownAddress(from))
	}
	var cfg receiver.Config
	if err == nil {
		err = c.cfg.AddServer(&cfg, feedName, server)
		if err != nil && c.isOneOfMany { // The server's options may suit another feed, so this is no wrong usage.
			return fmt.Errorf("--from %s: %v", config.ShownAddress(from), err)
		}
	}
	if err != nil {
		return usagef("--from %s: %v", config.ShownAddress(from), err)
	}
	if len(cfg.Venues) > 0 { // The server speaks a venue's own protocol, and not MoldUDP64.
		return job.AddVenue(cfg, c.cfg.Defaults.GapTimeout)
	}
	job.AddServer(ctx, cfg, c.cfg.Defaults.GapTimeout)
	return nil
}

// print writes the findings, and the totals as the last line.
func (c *repairCommand) print(w io.Writer, r *repair.Report) {
	printEach(w, "acknowledged: %v", r.Acknowledged)
	for _, d := range r.Proved {
		term.Fprintln(w, "ruled out:", d.Describe())
	}
	printEach(w, "accepted: %v", r.Accepted)
	printEach(w, "fault: %v", r.Faults)
	for _, d := range r.Doubts {
		term.Fprintln(w, "doubt:", d.Describe())
	}
	for _, s := range slices.Concat(r.AuditLog, r.Segments) {
		term.Fprintf(w, "%s restored from %s\n", s.File, s.Source)
	}
	for _, s := range r.Snapshots {
		term.Fprintf(w, "%s snapshot at %d restored from %s\n", r.Session, s.Seq, s.Source)
	}
	for _, f := range r.Filled {
		term.Fprintf(w, "%s %d..%d filled from %s\n", r.Session, f.FirstSeq, f.LastSeq, f.Source)
	}
	for _, h := range r.Remaining {
		term.Fprintf(w, "%s %d..%d lost (%s)\n", r.Session, h.Range.First, h.Range.Next-1, h.Reason)
	}
	if r.Messages > 0 && r.Compared > 0 && !c.isOneOfMany {
		term.Fprintf(w, "The supplier was checked first: it matches %s.\n", term.Count(r.Compared, "stored message"))
	}
	if r.Verdict == store.Intact && !c.isOneOfMany {
		term.Fprintln(w, "note: intact is not complete, and `moldtape verify` says why.")
	}
	totals := fmt.Sprintf("%s filled, %s left", term.Count(r.Messages, "message"), term.Count(len(r.Remaining), "hole"))
	if r.Holes == 0 && r.Messages == 0 {
		totals = "no hole to fill"
	}
	if r.NeverRecorded > 0 {
		totals += fmt.Sprintf("; joined late, never recorded: 1..%d", r.NeverRecorded)
	}
	term.Fprintf(w, "%s: %s; it is %s\n", r.Session, totals, r.Verdict)
}

// openRepair opens the archive that receives a repair of v. A bucket cannot be changed in place, so it gets a temporary
// archive, whose new segments are uploaded beside those of v. remove deletes that archive.
func (e *env) openRepair(v *store.View) (a *store.Archive, remove func(), err error) {
	if !e.cfg.InBucket() {
		a, err = e.openBatch()
		return a, func() {}, err
	}
	dir, remove, err := scratch.Dir("")
	if err != nil {
		return nil, func() {}, err
	}
	o := e.batchOptions()
	o.MinFree = e.cfg.Reserve().On(dir)
	a, err = bucket.OpenPatch(v, dir, o)
	return a, remove, err
}
