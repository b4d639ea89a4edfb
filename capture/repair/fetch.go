package repair

import (
	"cmp"
	"context"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	answersPerStep = 256
	stepEvery      = 50 * time.Millisecond
)

// A fetch gets some ranges from one server over the network. It is a small receiver without lines: it reuses the schedule and
// the protocol clients of a live capture, so a repair has the same retries, pace and quota.
//
//	gap.Schedule ─ Request ─► due ─► receiver.Sources ─► server
//	gap.Schedule ◄─ Fill ─ Deliver ◄─ receiver.Sources ◄─ answers
//	                          └─► deliver
//
// So it is the gap.Owner of the schedule, and the receiver.Consumer of the sources. The goroutine of run makes all these
// calls.
type fetch struct {
	request fill.Request // has the fields that all requests share
	query   query
	wanted  *moldcast.Set // the part of the query that is not received yet
	timeout time.Duration // of a range without progress
	deliver func(answer) error

	source     *continuity.Source // says which packets belong to one answer
	lacksQuota bool               // a range was given up because the quota is spent

	schedule   *gap.Schedule
	clock      mcast.Clock
	due        []fill.Request // that the schedule has chosen in this step
	quietSince time.Time      // when the last answer has arrived
	err        error          // of deliver
}

// run requests ranges from the one source of cfg, until each has arrived or has used up its timeout.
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
	rules.Timeout = f.timeout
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

// Deliver passes on one answer, if it has a requested message.
func (f *fetch) Deliver(now moldcast.Instant, packets []fill.Answer) fill.Receipt {
	first := &packets[0]
	missing := f.schedule.Missing(first.Range().Span(packets[len(packets)-1].Range()).Widen())
	isRequested := first.Session == f.request.Session && first.Kind == moldcast.Data && !missing.Empty()
	if !isRequested || f.err != nil {
		return fill.Continue
	}
	f.err = f.pass(now, packets)
	f.quietSince = time.Now()
	return fill.Continue
}

// pass tells the schedule what has arrived, and passes the packets to deliver.
func (f *fetch) pass(now moldcast.Instant, packets []fill.Answer) error {
	answers := collector{deliver: f.deliver}
	for i := range packets {
		p := &packets[i]
		shown := f.source.Accept(now, p.First, p.Msgs)
		shown.Declared = cmp.Or(p.Unchecked, shown.Declared)
		received := p.Range()
		if f.query.isForBoundaries {
			received = continuity.Boundaries(shown.Range)
		}
		f.schedule.Answered(now, p.Source, p.Range())
		f.schedule.Fill(now, gap.Arrival{Range: received, Source: p.Source})
		f.wanted.Remove(received)
		if !f.query.stored.Empty() {
			f.query.stored = f.query.stored.Span(p.Range())
		}
		if err := answers.add(p.AsRepair(), shown); err != nil {
			return err
		}
	}
	return answers.flush()
}

func (f *fetch) Finish(now moldcast.Instant, req fill.Request, outcome gap.Outcome) {
	f.source.Forget() // The next packet begins another answer.
	precedesRecording := req.Next <= f.query.stored.First
	if outcome == gap.NotYet && precedesRecording {
		outcome = gap.Lacking // The peer has joined late too. Waiting would cost seconds for each channel.
	}
	f.schedule.Finish(now, req.Source, req.Range, outcome)
}

func (f *fetch) Request(_ int, r moldcast.Range, spare bool) {
	req := f.request
	req.Range = r
	req.Spare = spare
	f.source.Requested(r.First)
	f.due = append(f.due, req)
}

func (f *fetch) Lose(_ moldcast.Range, reason moldcast.HoleReason) {
	f.lacksQuota = f.lacksQuota || reason == moldcast.Quota
}

func (f *fetch) Stored() moldcast.Range { return f.query.stored }

// The other methods of gap.Owner have fixed results. A repair has no lines that could still deliver a range,
// and its filler checks both the source and the room on the disk.

func (*fetch) Usable(int) bool              { return true }
func (*fetch) Room(moldcast.Seq) bool       { return true }
func (*fetch) OnItsWay(moldcast.Range) bool { return false }
