package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/remote"
)

// play runs the replay beside its servers and the terminal, and reports on it.
func (e *env) play(ctx context.Context, cfg replay.Config, network *replay.Network) error {
	node.RaiseProcs(1) // The player has a thread of its own.
	player, err := replay.New(cfg)
	if err != nil {
		return err
	}
	var tasks errgroup.Group
	beside, stop := context.WithCancel(context.Background())
	defer stop()
	requests, err := e.serveReplay(beside, &tasks, player)
	if err != nil {
		stop()
		_ = tasks.Wait() // The first error is the cause.
		return err
	}
	tasks.Go(func() error { e.replayConsole(beside, player); return nil })
	report, runErr := player.Run(ctx)
	stop()
	serveErr := tasks.Wait()
	network.AddTo(&report)
	if requests != nil {
		report.RequestsServed = requests.Stats().Answered
	}
	if report.Unconverted > 0 {
		e.notef("moldtape: MoldUDP64 cannot carry packets without numbers, so the replay omitted %s", term.Count(report.Unconverted, "packet"))
	}
	if report.NeverResent > report.NeverRequested {
		e.notef("moldtape: no answer has carried %s, although requested", term.Count(report.NeverResent-report.NeverRequested, "dropped message"))
	}
	outputErr := e.printEvent(report, func(w io.Writer) { printReplayed(w, &report) })
	switch err := cmp.Or(runErr, outputErr, serveErr); {
	case errors.Is(err, replay.ErrInterrupted):
		return errInterrupted
	case err != nil:
		return err
	case report.Damaged > 0:
		return fmt.Errorf("the replay skipped %s; `moldtape verify` lists the damage", term.Count(report.Damaged, "damaged range"))
	case e.cfg.Strict && report.Holes > 0:
		return fmt.Errorf("--strict: %s", term.Count(report.Holes, "hole"))
	case e.cfg.Strict && report.NeverRequested > 0 && requests == nil:
		return fmt.Errorf("--strict: %s never requested; the replay sees requests only with --retransmit-listen", term.Count(report.NeverRequested, "dropped message"))
	case e.cfg.Strict && report.NeverRequested > 0:
		return fmt.Errorf("--strict: %s never requested", term.Count(report.NeverRequested, "dropped message"))
	case e.cfg.MaxLateness > 0 && report.PacingError.Max > e.cfg.MaxLateness.Seconds():
		return fmt.Errorf("a packet was %v late, and max_lateness is %v", term.Seconds(report.PacingError.Max), e.cfg.MaxLateness)
	}
	return nil
}

// serveReplay starts the request server and the HTTP server, if they are configured.
func (e *env) serveReplay(ctx context.Context, tasks *errgroup.Group, player *replay.Player) (requests node.RequestServer, err error) {
	var ready node.Ready
	if e.cfg.RetransmitListen != "" {
		requests, err = node.ListenReplay(e.cfg, player, e.log)
		if err != nil {
			return nil, err
		}
		ready.Retransmit = requests.Addr().String()
		tasks.Go(func() error { return requests.Run(ctx) })
	}
	if e.cfg.HTTP != "" {
		port, err := node.ListenHTTP(e.cfg, e.log, &ready)
		if err != nil {
			return nil, err
		}
		handler := e.replayHandler(ctx, player)
		tasks.Go(func() error { return port.Serve(ctx, handler) })
	}
	if ready.Retransmit == "" && ready.HTTP == "" {
		return nil, nil
	}
	return requests, e.printReady(ready)
}

// replayHandler serves the commands of a replay and the console.
func (e *env) replayHandler(ctx context.Context, player *replay.Player) http.Handler {
	commands := remote.Handler(remote.Config{Player: player, ParseTime: func(s string) (time.Time, error) {
		if t, ok := when.Parse(s); ok {
			first, last := player.Span()
			return t.From(first, last, e.zone.Now()), nil
		}
		return time.Time{}, errors.New("want " + when.Forms)
	}})
	return httpd.ConsoleHandler(ctx, httpd.ConsoleConfig{
		Status:  func(context.Context) (any, error) { return remote.StatusOf(player), nil },
		Archive: player.Config().Streams[0].View.Archive(),
	}, commands)
}
