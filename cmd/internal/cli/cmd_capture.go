package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

func newCaptureCommand(e *env) command {
	return command{
		use:     "capture",
		writes:  true,
		reloads: true,
		isNode:  true,
		short:   "Record multicast feeds and repair their gaps.",
		long: `Ctrl-C and --until-end compress the journal before the exit, and upload it if there is a bucket. SIGTERM
exits within a second and leaves that to the next start. In both cases, all received messages are on disk.
If the disk hangs, SIGTERM gives up after 5 seconds, and the exit code is 1.
SIGHUP reloads the file of --config.`,
		example: `moldtape capture --channel itch --line 233.54.12.111:26477 --interface eth1 --request-server 10.1.2.3:26400
moldtape capture --config node.yaml`,
		groups: []string{
			"What to record: channel=name feed schema line=lines session=sessions start",
			"How to repair gaps: request-server recovery gap-timeout",
			"What to serve: retransmit-listen recovery-listen allow http",
			"How to store: sync segment-size keep max-bytes",
			"When to stop: until-end strict",
		},
		realTime: true,
		run:      func(ctx context.Context, _ []string) error { return runCapture(ctx, e) },
	}
}

// runCapture runs a node, which is one recording process with its servers, until a signal or the end of its sessions. Package
// node assembles it, and package capture records.
func runCapture(ctx context.Context, e *env) error {
	var archive atomic.Pointer[store.Archive]
	defer exitIfStalled(e, &archive)()
	n, err := node.OpenCapture(e.nodeOptions(), func(c *config.Config) bucket.Options {
		o := c.StoreOptions()
		o.HostClock = c.Host.ClockState(e.log)
		return e.storeOptionsOf(c, o)
	})
	if err != nil {
		return err
	}
	archive.Store(n.Archive)
	if err := e.printReady(n.Ready()); err != nil {
		n.Close()
		return err
	}
	n.Start(ctx, e.hurry)
	e.reloadUntilEnd("capture", n)
	return finishCapture(e, n)
}

// finishCapture seals and closes the archive of a node that has ended, and prints its summary.
func finishCapture(e *env, n *node.Capture) error {
	runErr := n.Wait()
	sealed, sealErr := sealUnlessHurried(e, n.Archive)
	closeErr := n.Close()
	// The summary follows Close, because only then is it known which messages are on the disk.
	stopped := n.Stopped()
	_ = e.printEvent(stopped, func(w io.Writer) { printStopped(e, w, stopped, sealed) }) // Main reports a failed write.
	joinedLate := stopped.NeverRecorded > 0
	isLacking := !stopped.Verdict.Sound() || joinedLate
	if isLacking && !e.forPeople(e.stdout) { // A script gets only JSON, so the log must warn.
		e.log.Warn("the recordings are not known to be complete", "summary", outcomeOf(stopped))
	}
	if err := cmp.Or(closeErr, runErr, sealErr); err != nil {
		return err
	}
	switch {
	case !e.cfg.Strict: // Without --strict, missing messages do not fail the command.
	case stopped.MessagesLost > 0 || stopped.Holes > 0:
		return fmt.Errorf("--strict: %s lost, %s", term.Count(stopped.MessagesLost, "message"), term.Count(stopped.Holes, "hole"))
	case !stopped.Verdict.Sound() || len(stopped.Recordings) == 0:
		return fmt.Errorf("--strict: %s", outcomeOf(stopped))
	}
	return nil
}

// outcomeOf returns the verdict of a capture, or why it has none.
func outcomeOf(s node.Stopped) string {
	if len(s.NeverOpened) > 0 {
		return fmt.Sprintf("%s: no line of %s could be opened; `moldtape verify today` judges each channel", s.Verdict, term.Some(s.NeverOpened))
	}
	if len(s.Recordings) > 0 {
		return explain.VerdictLine(s.Recordings)
	}
	return "nothing was recorded; check --line, --interface, --feed and --session"
}

// sealUnlessHurried seals the journal, which compresses it into segments, and uploads those. It skips or abandons both once
// e.hurry is done, which means that a signal demands a fast exit. After SIGTERM that is no error, because the next start does
// the work. After a second signal, the error is errInterrupted.
func sealUnlessHurried(e *env, a *store.Archive) (sealed bool, err error) {
	if e.hurry.Err() == nil && a.Err() == nil { // An archive that has failed is not sealed.
		if err = e.seal(e.hurry, a); err == nil {
			sealed = true
			err = e.upload(e.hurry, a)
		}
		if err == nil || e.hurry.Err() == nil {
			return sealed, err
		}
	}
	if errors.Is(context.Cause(e.hurry), errInterrupted) {
		return sealed, errInterrupted
	}
	return sealed, nil
}

// printStopped writes the summary of a capture. Its last line has the verdict, and says what is missing.
func printStopped(e *env, w io.Writer, s node.Stopped, sealed bool) {
	var names []string
	var bytes uint64
	for _, r := range s.Recordings {
		names = append(names, r.Ref().String())
		bytes += r.BytesDisk
	}
	state := "compressed"
	if !sealed {
		state = "not yet compressed"
	}
	t := term.NewTable(w)
	t.Row("recorded", strings.TrimSuffix(term.Count(s.Messages, "new message")+" of "+term.Some(names), " of "))
	t.Rowf("repaired", "%s, with %s", term.Count(s.Repaired, "message"), term.Count(s.NaksSent, "request"))
	t.Rowf("ignored", "%s, %s, %s", term.Count(s.Duplicates, "duplicate"), term.Count(s.Conflicts, "conflicting message"),
		term.Count(s.Malformed+s.Implausible+s.WrongSession, "foreign or malformed packet"))
	if s.Strays > 0 {
		t.Rowf("strays", "%s that did not fit; `moldtape cat RECORDING --strays` prints them", term.Count(s.Strays, "message"))
	}
	if !e.cfg.InBucket() {
		state += ", in the folder " + e.cfg.ArchiveName()
	}
	t.Rowf("size", "%s, %s", term.Bytes(bytes), state)
	if s.Upload != nil {
		t.Row("upload", backlogText(s.Upload, e.zone))
	}
	t.Flush()
	term.Fprintln(w, outcomeOf(s))
}

// exitIfStalled ends the process if the disk hangs during a stop, which shows as no write for blockedLimit after SIGTERM. A
// disk that is only slow gets all the time that it needs. The watch begins before the archive is open, so the pointer is nil at
// first. The caller calls stop when the command returns.
func exitIfStalled(e *env, archive *atomic.Pointer[store.Archive]) (stop func()) {
	returned := make(chan struct{})
	name := e.cfg.ArchiveName()
	health := func() store.Health {
		if a := archive.Load(); a != nil {
			return a.Health()
		}
		return store.Health{}
	}
	context.AfterFunc(e.hurry, func() {
		for {
			before := health()
			select {
			case <-returned:
				return
			case <-time.After(blockedLimit):
			}
			if now := health(); now.Writes == before.Writes {
				exitStalled(e, name, now)
			}
		}
	})
	return func() { close(returned) }
}

func exitStalled(e *env, archive string, h store.Health) {
	const format = "moldtape: stopped without a last sync, because nothing was written to %s for %v; messages that are not synced are lost (%s in memory); " +
		"check the disk, and look for a moldtape process that is suspended\n"
	e.stderr.Finish(fmt.Sprintf(format, archive, blockedLimit, term.Bytes(uint64(h.Waiting))), stderrHurry)
	e.system.Exit(exitFault)
}
