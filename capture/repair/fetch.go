package repair

import (
	"context"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
)

const (
	answersPerStep = 256
	stepEvery      = 50 * time.Millisecond
)

// A fetch requests ranges from one source, as a schedule decides. It is the gap.Owner of
// that schedule, and the receiver.Consumer of the source.
type fetch struct {
	request arbiter.Request             // has the fields that all requests share
	wanted  moldcast.Set                // and not received yet
	budget  time.Duration               // of a range without progress
	inspect func(*arbiter.Answer) error // precedes deliver for each useful answer
	deliver func(moldcast.Piece) error

	admits      func([]arbiter.Answer) bool // if set, it decides whether a delivery is used
	neighbours  *neighbours                 // if set, each request includes one of them
	inspectsAll bool                        // also the answers without a missing message
	asks        int                         // so many further requests ask for the joins of the server
	lacksQuota  bool                        // a range is lost for that reason

	schedule   *gap.Schedule
	clock      mcast.Clock
	due        []arbiter.Request
	quietSince time.Time
	err        error // of inspect or deliver
}

func newFetch(request arbiter.Request, want []moldcast.Range, deliver func(moldcast.Piece) error) *fetch {
	f := &fetch{request: request, deliver: deliver}
	for _, r := range want {
		f.wanted.Add(r)
	}
	return f
}

// run requests ranges from the one source of cfg, until each has arrived or has used up its budget.
// It calls step at least every 50 ms. With receiver.ErrDone, step and deliver end it without an error.
func (f *fetch) run(ctx context.Context, cfg receiver.Config, ranges []moldcast.Range, step func(*receiver.Sources) error) error {
	cfg.EnsureDefaults()
	inbox := mcast.NewInbox()
	defer inbox.Close()
	sources, err := receiver.OpenSources(cfg, inbox)
	if err != nil {
		return err
	}
	defer sources.Close()
	stop := sources.Start(f)
	defer stop()

	rules := cfg.Arbiter.Gap
	rules.Sources = sources.Limits()
	rules.Budget = f.budget
	rules.NoLines = true
	f.schedule = gap.New(rules, f, new(gap.Counters))
	f.clock = cfg.Clock
	f.quietSince = time.Now()
	for _, r := range ranges {
		f.schedule.AddOld(f.clock.Now(), moldcast.Hole{Range: r})
	}
	for idle := time.Duration(0); err == nil && ctx.Err() == nil && !f.isOver(); {
		inbox.Wait(min(idle, stepEvery))
		idle, err = f.work(inbox, sources)
		if err == nil {
			err = step(sources)
		}
	}
	if err != nil && err != receiver.ErrDone {
		return err
	}
	return ctx.Err()
}

func (f *fetch) isOver() bool { return f.wanted.Len() == 0 || !f.schedule.Busy(f.clock.Now()) }

// work handles the answers that wait, and sends the requests that are due.
func (f *fetch) work(inbox *mcast.Inbox, sources *receiver.Sources) (idle time.Duration, err error) {
	for range answersPerStep {
		d := inbox.Pop()
		if d == nil {
			break
		}
		sources.Receive(f.clock.Now(), d)
	}
	sources.RunCalls()
	if f.err != nil {
		return 0, f.err
	}
	now := f.clock.Now()
	f.due = f.due[:0]
	next := f.schedule.Poll(now, 0) // The newest message of the source is unknown.
	sources.Send(now, f.due)
	return next.Sub(now), inbox.Err()
}

func (f *fetch) Deliver(now moldcast.Instant, answers []arbiter.Answer) arbiter.Receipt {
	if f.admits != nil && !f.admits(answers) {
		return arbiter.Stop
	}
	for i := 0; i < len(answers) && f.err == nil; i++ {
		p := &answers[i]
		if p.Session != f.request.Session || p.Kind != moldcast.Data {
			continue
		}
		f.schedule.Answered(now, p.Source, p.Range())
		if missing, _ := f.schedule.Missing(p.Range()); missing.Empty() && !f.inspectsAll {
			continue
		}
		f.schedule.Fill(now, gap.Arrival{Range: p.Range(), Source: p.Source})
		f.err = f.pass(p)
		f.quietSince = time.Now()
	}
	return arbiter.Continue
}

func (f *fetch) pass(p *arbiter.Answer) error {
	if err := f.inspect(p); err != nil {
		return err
	}
	return f.passWanted(p.AsRepair())
}

// passWanted delivers the messages of a piece that are still wanted.
func (f *fetch) passWanted(rest moldcast.Piece) error {
	for rest.Msgs.Len() > 0 {
		part, wanted := f.wanted.Cut(rest.Range())
		piece := rest.Cut(int(part.Len()))
		if !wanted {
			continue
		}
		f.wanted.Remove(part)
		if f.neighbours != nil {
			f.neighbours.accept(piece, &f.wanted)
		}
		if err := f.deliver(piece); err != nil {
			return err
		}
	}
	return nil
}

func (f *fetch) Finish(now moldcast.Instant, req arbiter.Request, outcome gap.Outcome) {
	f.schedule.Finish(now, req.Source, req.Range, outcome)
}

func (f *fetch) Request(_ int, r moldcast.Range, spare bool) {
	req := f.request
	req.Range = r
	req.Spare = spare
	req.Asks = req.Asks || f.asks > 0
	f.asks--
	f.due = append(f.due, req)
}

func (f *fetch) Lose(_ moldcast.Range, reason moldcast.HoleReason) {
	f.lacksQuota = f.lacksQuota || reason == moldcast.Quota
}

func (f *fetch) Stored() moldcast.Range {
	if f.neighbours == nil {
		return moldcast.Range{}
	}
	return f.neighbours.bounds
}

// A repair has no lines, and its filler compares the source.

func (*fetch) Usable(int) bool              { return true }
func (*fetch) Room(moldcast.Seq) bool       { return true }
func (*fetch) OnItsWay(moldcast.Range) bool { return false }
