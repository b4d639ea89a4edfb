package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/results"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

type repairFlags struct {
	From   []string `name:"from" arg:"SOURCE" help:"A server as in --rerequest, a recovery stream tcp://HOST:PORT, an archive, or a bucket."`
	Accept bool     `name:"accept" help:"Accept the doubts and faults that no source proves. The verdict is then at best intact."`
	Reason string   `name:"reason" help:"Why they are accepted, for the audit log."`
}

func (e *env) repairCommand() command {
	var f repairFlags
	return command{
		use:    "repair RECORDING",
		writes: true,
		short:  "Fill the holes and damaged ranges of a recording from a server or another archive.",
		long: `A source is refused if it differs from the stored messages next to the holes. The messages before a late join
are fetched too, if a source has them. Unchecked joins and faults end if a source has the same messages.
The exit code is 1 if holes, doubts or faults remain, or a needed source is refused. Ctrl-C keeps what was filled.
A server of Cboe, NYSE or CME needs options, as in HOST:PORT,answers=GROUP:PORT,login=FILE. See capture/VENUES.md.`,
		example: `moldtape repair yesterday --from 10.1.2.3:26400 --from /mnt/peer/moldtape
moldtape repair itch/000007525B --accept --reason 'the venue confirms one take'`,
		groups: []string{"Sources, in the order of use: from nak-budget", "Without a proof: accept reason"},
		flags:  &f,
		run: func(ctx context.Context, args []string) error {
			if f.Accept != (strings.TrimSpace(f.Reason) != "") || len(f.Reason) > store.MaxReason {
				return usagef("--accept and --reason: want both, with a text of 1 to %d bytes", store.MaxReason)
			}
			return e.repair(ctx, args[0], f)
		},
	}
}

func (e *env) repair(ctx context.Context, name string, f repairFlags) error {
	job := &repair.Job{By: who(), Log: e.log, Hurry: e.hurry, Progress: e.progress, Upload: e.upload}
	if f.Accept {
		job.Accept = f.Reason
	}
	reading := e.storeOptions(store.Options{})
	reading.Interrupt = ctx
	job.Open = func(name string) (*store.Archive, error) { return bucket.Open(name, reading) }
	defer job.Close()
	// The archive is only read at first, so that a wrong --archive creates nothing.
	var ours *store.View
	err := e.withRecording(name, func(a *store.Archive, ref store.Ref) error {
		ours = a.Loaded(ref)
		if !feed.IsDated(ours.Feed()) { // A source may have another date as its name.
			reading.Names = []string{ref.Session.String()}
		}
		if err := job.Select(a, ref); err != nil {
			return err
		}
		for _, from := range f.From {
			if err := e.addRepairSource(ctx, job, from, ours.Feed().Name); errors.Is(err, store.ErrNotFound) && len(f.From) > 1 {
				e.log.Warn("a source does not hold the session", "err", err)
			} else if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	a, remove, err := e.openRepair(ours)
	if err != nil {
		return err
	}
	defer remove()
	if e.cfg.InBucket() { // Nothing is kept, so a failure needs no advice.
		job.Upload = func(ctx context.Context, a *store.Archive) error { return bucket.Upload(ctx, a, nil) }
	}
	report, err := job.Run(ctx, a)
	if report == nil {
		return err
	}
	printErr := e.printResult(report, func(w io.Writer) { results.PrintRepair(w, report) })
	return cmp.Or(err, printErr)
}

func (e *env) addRepairSource(ctx context.Context, job *repair.Job, from, feedName string) error {
	if info, err := os.Stat(from); err == nil && info.IsDir() || bucket.IsURL(from) {
		if err = job.AddArchive(ctx, from); errors.Is(err, repair.ErrSameArchive) {
			return usagef("--from %s: %v", from, err)
		} else if err != nil {
			return fmt.Errorf("--from %s: %w", from, err)
		}
		return nil
	}
	peer, isStream := strings.CutPrefix(from, "tcp://")
	if _, ok := config.ParsePeer(peer); ok && isStream {
		keys, err := e.cfg.Receiver()
		keys.Peers.Addrs = []string{peer}
		job.AddServer(receiver.Config{Peers: keys.Peers}, e.cfg.Defaults.NakBudget)
		return err
	}
	server, err := config.ParseServer(from)
	if err == config.ErrNoServer || server.IsAtSender() {
		return usagef("--from %q: want the IPv4 HOST:PORT of a request server, tcp://HOST:PORT, the directory of an archive, or s3://BUCKET/PREFIX", config.ShownAddress(from))
	}
	var cfg receiver.Config
	if err == nil {
		err = e.cfg.AddServer(&cfg, feedName, server)
	}
	if err != nil {
		return usagef("--from %s: %v", config.ShownAddress(from), err)
	}
	if len(cfg.Venues) > 0 {
		return job.AddVenue(cfg.Venues[0], e.cfg.Defaults.NakBudget)
	}
	job.AddServer(cfg, e.cfg.Defaults.NakBudget)
	return nil
}
