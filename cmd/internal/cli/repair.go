package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	config "github.com/moldtape/moldtape/cmd/internal/oldconfig"
	"github.com/moldtape/moldtape/cmd/internal/repair"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/retransmit/credentials"
	"github.com/moldtape/moldtape/store"
)

type repairFlags struct {
	from   []string
	budget time.Duration
	files  credentials.ClientFiles
}

func newRepairCmd(e *env) *cobra.Command {
	f := repairFlags{budget: 10 * time.Second}
	c := &cobra.Command{
		Use:   "repair SESSION [--from ADDR|ARCHIVE]...",
		Short: "Fill the holes and damage of a recording from a server or another archive",
		Long: `Fill the missing and damaged ranges of a recording. Each --from is used in turn:
a request server (HOST:PORT), a recovery stream (tcp://HOST:PORT), or the
directory of another archive. An archive also supplies the original times and
packets, and its snapshots.

The messages next to each hole are compared with the source first. If they
differ, the source has another take, and the repair stops. From an archive with
several takes, the one with equal messages is used. Each fill is written to the
audit log. Ctrl-C keeps what was filled.

A damaged file that costs no message is acknowledged in the audit log, also
without --from. After that, verify lists it as a note instead of a fault.

The exit code is 1 if holes or faults remain. A session that is being captured
cannot be repaired; its capture requests what is missing.`,
		Example: "  moldtape repair itch/000007525B --from 10.1.2.3:26400 --from /mnt/peer/moldtape --archive /var/lib/moldtape",
		Args:    sessionArg("repair"),
		RunE:    func(c *cobra.Command, args []string) error { return e.repair(c.Context(), args[0], f) },
	}
	fl := c.Flags()
	fl.StringArrayVar(&f.from, "from", nil, "request server `ADDR` (HOST:PORT), recovery stream (tcp://HOST:PORT), or directory of another archive (repeat)")
	fl.Var(config.Duration{P: &f.budget}, "nak-budget", "how long a server may be silent")
	fl.StringVar(&f.files.Login, "recovery-login", "", "`FILE` with one line USER:PASSWORD for recovery streams")
	fl.BoolVar(&f.files.TLS, "recovery-tls", false, "use TLS for recovery streams")
	fl.StringVar(&f.files.CA, "recovery-tls-ca", "", "use TLS, and trust only the certificates in this PEM `FILE`")
	e.addArchive(c)
	e.addJSON(c, "one JSON document on stdout")
	return c
}

// repairReport is `repair --json`.
type repairReport struct {
	Session string `json:"session"`
	OK      bool   `json:"ok"`

	Snapshots    []repair.Restored `json:"snapshots,omitempty"`    // copied from another archive
	Acknowledged []store.Fault     `json:"acknowledged,omitempty"` // damage that costs no message
	Faults       []store.Fault     `json:"faults,omitempty"`       // damage that remains
	repair.Result
}

func (e *env) repair(ctx context.Context, name string, f repairFlags) error {
	if f.budget <= 0 {
		return usagef("--nak-budget %v: want more than 0", f.budget)
	}
	job := &repairRun{env: e}
	defer job.closeSources()
	err := job.openSources(name, f)
	if err != nil {
		return err
	}
	if job.archive, err = e.openBatch(); err != nil {
		return err
	}
	err = cmp.Or(job.run(ctx), job.archive.Close())
	if !job.started {
		return interrupted(ctx, err)
	}
	err = cmp.Or(err, job.verdict())
	job.report.OK = err == nil
	if e.json {
		err = cmp.Or(err, e.printJSON(job.report))
	} else {
		e.printRepair(job.report)
	}
	return interrupted(ctx, err)
}

// repairRun is the repair of one recording.
type repairRun struct {
	env     *env
	archive *store.Archive
	ref     store.Ref
	sources []repair.Source
	closers []func()

	started bool // report describes the holes
	report  repairReport
	failed  *repair.SourcesError // set if sources failed and holes remain
}

// openSources finds a recording that no process writes, and opens its sources. It
// only reads, so a wrong --archive creates nothing.
func (r *repairRun) openSources(name string, f repairFlags) error {
	a, err := r.env.openArchive()
	if err != nil {
		return err
	}
	defer a.Close()
	if r.ref, err = a.Find(name); err != nil {
		return err
	}
	r.report.Session = r.ref.String()
	ours, err := a.View(r.ref)
	if err != nil {
		return err
	}
	if ours.Activity().Writing {
		return errCaptured(r.ref)
	}
	for _, s := range f.from {
		switch src, done, err := r.env.repairSource(s, ours, f); {
		case errors.Is(err, store.ErrNotFound) && len(f.from) > 1:
			r.env.log.Warn("a source does not hold the session", "err", err)
		case err != nil:
			return err
		default:
			r.sources, r.closers = append(r.sources, src), append(r.closers, done)
		}
	}
	return nil
}

func (r *repairRun) closeSources() {
	for _, done := range r.closers {
		done()
	}
}

func (r *repairRun) run(ctx context.Context) error {
	// Journals that a crash left behind must not change during the verification.
	if err := r.env.seal(ctx, r.archive); err != nil {
		return err
	}
	// The verification turns each damaged block into a hole.
	faults, err := r.verify(ctx)
	if err != nil {
		return err
	}
	if err := r.restoreSnapshots(ctx); err != nil {
		return err
	}
	err = r.fill(ctx)
	err = cmp.Or(err, auditRepair(r.archive, r.ref, r.report.Filled), r.env.seal(r.env.hurry, r.archive))
	if err != nil || len(faults) == 0 {
		return err
	}
	if r.report.Acknowledged, err = r.archive.Acknowledge(ctx, r.ref, who()); err != nil {
		return err
	}
	r.report.Faults, err = r.verify(ctx)
	return err
}

func (r *repairRun) verify(ctx context.Context) ([]store.Fault, error) {
	progress, end := r.env.progressBar("verify")
	defer end()
	report, err := r.archive.Verify(ctx, []store.Ref{r.ref}, progress)
	return report.Faults, err
}

// fill stores what older takes and the sources have of the missing messages.
func (r *repairRun) fill(ctx context.Context) error {
	w, err := r.archive.Record(r.ref)
	if errors.Is(err, store.ErrLocked) {
		return errCaptured(r.ref)
	}
	if err != nil {
		return err
	}
	r.started = true
	r.report.Result, err = repair.Run(ctx, w, r.sources, r.env.log)
	if errors.As(err, &r.failed) {
		err = nil
	}
	return cmp.Or(w.Close(), err)
}

// verdict returns an error if holes or faults remain.
func (r *repairRun) verdict() error {
	if holes := r.report.Remaining; len(holes) > 0 {
		text := fmt.Sprintf("%v: %s left, the first is %d..%d", r.ref, count(len(holes), "hole"), holes[0].FirstSeq, holes[0].LastSeq)
		if r.failed != nil {
			return faultf("%s: %w", text, r.failed)
		}
		if len(r.sources) == 0 {
			text += "; --from host:port or --from DIR names a source of the messages"
		} else {
			text += "; no source holds these messages"
		}
		return faultf("%s", text)
	}
	if faults := r.report.Faults; len(faults) > 0 {
		return faultf("%v: %s left, the first is %v", r.ref, count(len(faults), "fault"), faults[0])
	}
	return nil
}

// auditRepair writes one audit entry for all fills of a repair.
func auditRepair(a *store.Archive, ref store.Ref, filled []repair.Filled) error {
	if len(filled) == 0 {
		return nil
	}
	x := store.AuditEntry{Event: store.AuditRepair, Session: ref.String(), By: who(), FirstSeq: filled[0].FirstSeq}
	var fills []store.Fill
	for _, f := range filled {
		fills = append(fills, store.Fill{FirstSeq: f.FirstSeq, LastSeq: f.LastSeq, Source: f.Source})
		x.Messages += uint64(f.LastSeq-f.FirstSeq) + 1
		x.FirstSeq, x.LastSeq = min(x.FirstSeq, f.FirstSeq), max(x.LastSeq, f.LastSeq)
	}
	reason := count(len(fills), "range") + " filled: " + store.DescribeFills(fills)
	x.Reason = strings.ToValidUTF8(reason[:min(len(reason), store.MaxReason)], "")
	return a.Audit(x)
}

// restoreSnapshots copies missing and damaged snapshots from other archives.
func (r *repairRun) restoreSnapshots(ctx context.Context) error {
	for _, s := range r.sources {
		from, ok := s.(*repair.Archive)
		if !ok {
			continue
		}
		done, err := from.Snapshots(ctx, r.archive, r.ref, who())
		r.report.Snapshots = append(r.report.Snapshots, done...)
		var bad *store.SnapshotError
		switch {
		case err == nil:
		case errors.As(err, &bad), errors.Is(err, store.ErrSnapshotExists), errors.Is(err, store.ErrSnapshotSeq), errors.Is(err, store.ErrNoSnapshot):
			r.env.log.Warn("not every snapshot of the other archive could be copied", "session", r.ref, "err", err)
		default:
			return err
		}
	}
	return nil
}

func errCaptured(ref store.Ref) error {
	return faultf("%v is being captured: the capture requests what is missing; repair the recording after the capture has stopped", ref)
}

// repairSource opens one --from. The function done closes it.
func (e *env) repairSource(s string, ours *store.View, f repairFlags) (src repair.Source, done func(), err error) {
	if st, err := os.Stat(s); err == nil && st.IsDir() {
		if same(s, e.archiveDir()) {
			return nil, nil, usagef("--from %s: is the archive to repair; want another one", s)
		}
		a, err := store.Open(s, e.storeOptions(store.Options{}))
		if err != nil {
			return nil, nil, fmt.Errorf("--from %s: %w", s, err)
		}
		from, err := repair.OpenArchive(a, ours, e.log)
		if err != nil {
			a.Close()
			return nil, nil, fmt.Errorf("--from %s: %w", s, err)
		}
		return from, func() { a.Close() }, nil
	}
	cfg, err := f.receiverFor(s)
	cfg.Log = e.log
	return &repair.Server{Session: ours.Ref().Session, Config: cfg, Budget: f.budget}, func() {}, err
}

// receiverFor configures a receiver for a --from that names a server.
func (f repairFlags) receiverFor(from string) (cfg receiver.Config, err error) {
	if peer, ok := strings.CutPrefix(from, "tcp://"); ok {
		client, err := f.files.Open()
		if err := cmp.Or(config.PeerAddr(peer), err); err != nil {
			return cfg, usagef("--from %s: %v", from, err)
		}
		cfg.Peers = receiver.Peers{Addrs: []string{peer}, User: client.User, Password: client.Password, Dial: client.Dial}
		return cfg, nil
	}
	addr, err := resolve4("--from", from)
	if err != nil {
		return cfg, usagef("--from %q: want the host:port of a request server (IPv4), tcp://host:port of a recovery stream, or the directory of another archive", from)
	}
	host := addr.Addr().Unmap()
	if host.IsUnspecified() { // This host answers from a real address.
		host = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	cfg.Servers = []receiver.Server{{Addr: netip.AddrPortFrom(host, addr.Port())}}
	return cfg, nil
}

// same reports whether two paths name one directory.
func same(a, b string) bool {
	x, err := os.Stat(a)
	if err != nil {
		return false
	}
	y, err := os.Stat(b)
	return err == nil && os.SameFile(x, y)
}

func (e *env) printRepair(r repairReport) {
	for _, f := range r.Acknowledged {
		fmt.Fprintln(e.stdout, "acknowledged:", f)
	}
	for _, f := range r.Faults {
		fmt.Fprintln(e.stdout, "fault:", f)
	}
	for _, x := range r.Snapshots {
		fmt.Fprintf(e.stdout, "%s snapshot at %d restored from %s\n", r.Session, x.Seq, x.Source)
	}
	for _, f := range r.Filled {
		fmt.Fprintf(e.stdout, "%s %d..%d filled from %s\n", r.Session, f.FirstSeq, f.LastSeq, f.Source)
	}
	for _, h := range r.Remaining {
		fmt.Fprintf(e.stdout, "%s %d..%d missing (%s)\n", r.Session, h.FirstSeq, h.LastSeq, h.Reason)
	}
	if r.Holes == 0 {
		fmt.Fprintf(e.stderr, "%s: no hole to fill\n", r.Session)
		return
	}
	line := fmt.Sprintf("%s: %s filled, %s left", count(r.Holes, "hole"), count(r.Messages, "message"), count(len(r.Remaining), "hole"))
	if r.Compared > 0 {
		line += fmt.Sprintf("; %s at their edges are the same", count(r.Compared, "message"))
	}
	fmt.Fprintln(e.stderr, line)
}

func (e *env) repairCommand() command { return command{legacy: newRepairCmd(e)} }
