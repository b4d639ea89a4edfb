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
	answersPerStep = 256                   // After so many answers, the requests that are due get their turn.
	stepEvery      = 50 * time.Millisecond // the longest wait between two calls of the function step of run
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

	grouper    *continuity.Source // says which packets belong to one answer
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
	rules.NoLines = true // All gaps are known at the start, and no multicast line can fill one.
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

// work handles the answers that wait, and sends the requests that are due. It returns the time until the next ones are.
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
	const unknownHead = 0                     // A repair does not know the newest message of the source.
	next := f.schedule.Poll(now, unknownHead) // It calls Request, which fills f.due.
	sources.Send(now, f.due)
	return next.Sub(now), inbox.Err()
}

// Deliver passes on one answer, if it has a requested message.
func (f *fetch) Deliver(now moldcast.Instant, packets []fill.Answer) fill.Receipt {
	first := &packets[0]
	// The range is widened by one at each end, because a request also includes the stored neighbours of a gap.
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

		// shown is the range within which this answer rules out a restart of the sender. Its field Declared has the exceptions,
		// such as the range that a recovery stream marks as Unchecked because it has a doubt there itself.
		shown := f.grouper.Accept(now, p.First, p.Msgs)
		shown.Declared = cmp.Or(p.Unchecked, shown.Declared)
		received := p.Range()
		if f.query.isForBoundaries { // A message then counts only if the same answer has the one before it.
			received = continuity.Boundaries(shown.Range)
		}
		f.schedule.Answered(now, p.Source, p.Range())
		f.schedule.Fill(now, gap.Arrival{Range: received, Source: p.Source})
		f.wanted.Remove(received)
		// Requests include their stored neighbours, and this packet is about to become one.
		if !f.query.stored.Empty() {
			f.query.stored = f.query.stored.Span(p.Range())
		}
		if err := answers.add(p.AsRepair(), shown); err != nil {
			return err
		}
	}
	return answers.flush()
}

// Finish tells the schedule how a request has ended.
func (f *fetch) Finish(now moldcast.Instant, req fill.Request, outcome gap.Outcome) {
	f.grouper.Forget() // The next packet begins another answer.
	precedesRecording := req.Next <= f.query.stored.First
	if outcome == gap.NotYet && precedesRecording {
		// "Not yet" for messages before our first one means that the peer has joined late too, and will never have them.
		// Waiting would cost seconds for each channel.
		outcome = gap.Lacking
	}
	f.schedule.Finish(now, req.Source, req.Range, outcome)
}

// Request queues a request that the schedule has chosen. The first argument is the index of the source, and there is only one.
func (f *fetch) Request(_ int, r moldcast.Range, spare bool) {
	req := f.request
	req.Range = r
	req.Spare = spare
	f.grouper.Requested(r.First)
	f.due = append(f.due, req)
}

// Lose is called when the schedule gives up a range. The range stays in f.wanted.
func (f *fetch) Lose(_ moldcast.Range, reason moldcast.HoleReason) {
	f.lacksQuota = f.lacksQuota || reason == moldcast.Quota
}

// Stored implements gap.Owner. It returns the range that our stored messages span.
func (f *fetch) Stored() moldcast.Range { return f.query.stored }

// The other methods of gap.Owner have fixed results. A repair has no lines that could still deliver a range,
// and its filler checks both the source and the room on the disk.

func (*fetch) Usable(int) bool              { return true }
func (*fetch) Room(moldcast.Seq) bool       { return true }
func (*fetch) OnItsWay(moldcast.Range) bool { return false }
