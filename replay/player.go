package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/late"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
)

// Errors of Run.
var (
	ErrInterrupted = errors.New("replay interrupted")       // by the context or by Quit
	ErrHole        = errors.New("replay stopped by a hole") // wrapped by a *StopError
	ErrSend        = errors.New("sending failed")           // at each attempt during Config.SendRetry, or for good
)

// If the first message is due this long after the start, a user may take the wait for a hang.
const longLead = 10 * time.Second

// StopError names the hole at which a replay has stopped.
type StopError struct {
	Session moldcast.Session
	Range   moldcast.Range
	Reason  moldcast.HoleReason
}

func (e *StopError) Error() string {
	return fmt.Sprintf("session %s: %v: messages %v are lost (%s)%s", e.Session, ErrHole, e.Range, e.Reason, e.Reason.Advice())
}

func (e *StopError) Unwrap() error { return ErrHole }

// Player runs one replay. Create it with New, and call Run. Meanwhile, other goroutines may steer it (Pause, SeekTo and so
// on), read its Status, and answer retransmission requests from its windows. It is safe for concurrent use.
//
// The packets are sent by the conductor, a goroutine that Run starts. Player holds what that shares with the other
// goroutines.
type Player struct {
	cfg         Config
	first, last time.Time                           // the recorded times of the first packet and the last message
	streams     atomic.Pointer[[]Stream]            // as they are sent in this loop
	windows     atomic.Pointer[[]*RetransmitWindow] // what each stream has published in this loop, followed by the other windows of the previous loop
	index       atomic.Pointer[windowIndex]         // finds the window for a request
	recency     atomic.Uint64                       // the highest RetransmitWindow.recency so far
	retired     Losses                              // of the loops whose windows were discarded; the conductor owns it
	late        *late.Reporter

	commands chan func(*conductor) // The conductor runs these between two sends.
	wake     chan struct{}         // interrupts a wait of the conductor
	done     chan struct{}         // closed when the conductor has returned
	quit     atomic.Bool

	mu     sync.Mutex
	status Status
}

// New returns a Player. An error wraps ErrConfig, unless a recording cannot be read.
func New(c Config) (*Player, error) {
	c.ensureDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	c.Streams = slices.Clone(c.Streams)
	for i := range c.Streams {
		s := &c.Streams[i]
		if s.View != nil {
			s.bind() // It sets the functions through which the stream reads its recording.
		}
		if c.Loop > 1 && s.Native() {
			if err := s.prepareLoops(); err != nil {
				return nil, err
			}
		}
	}
	p := &Player{cfg: c, commands: make(chan func(*conductor), maxCommands), wake: make(chan struct{}, 1), done: make(chan struct{})}
	p.late = late.NewReporter(c.Log, LateHelp)
	p.status = Status{Loop: 1, Loops: c.Loop, Paused: c.Paused}
	p.enterLoop(1)
	p.first, p.last = timesOf(c.Streams)
	// A stream in a venue's own format may begin with a long run of recorded heartbeats, the lead. Unless the pace
	// shortens pauses, the user has to wait for them, and gets a note.
	keepsPauses := c.Pace == pace.Config{Speed: c.Pace.Speed} // Nothing but the speed is set.
	lead := leadOf(c.Streams, p.first)
	p.first = p.first.Add(-lead)
	if keepsPauses && lead.Seconds()/c.Pace.Speed >= longLead.Seconds() {
		c.Log.Info("the recording begins with packets that have no messages", "for", lead.Round(time.Second), "help", "--max-idle 1s skips the wait")
	}
	return p, nil
}

// enterLoop prepares the streams of a loop, which is one pass through the recordings, and their windows. A window records what
// a stream has published, and so may resend. Those of the previous loop are kept, because receivers may still request its
// messages. A stream whose numbers continue has one window for all loops.
func (p *Player) enterLoop(loop int) {
	streams := InLoop(p.cfg.Streams, loop, p.cfg.Loop)
	var current, previous []*RetransmitWindow
	for i, s := range streams {
		if s.isRepeat && s.numbering.continues {
			current = append(current, p.window(i))
			continue
		}
		window := NewRetransmitWindow(&s)
		window.servedLimit = p.cfg.RequestWindow
		current = append(current, window)
		if s.isRepeat {
			previous = append(previous, p.window(i))
		}
	}
	if old := p.windows.Load(); old != nil {
		for _, discarded := range (*old)[len(streams):] {
			p.retired.add(discarded.losses())
		}
	}
	all := slices.Concat(current, previous)
	p.streams.Store(&streams)
	p.windows.Store(&all)
	p.index.Store(indexWindows(all))
}

// window returns that of a stream in the current loop.
func (p *Player) window(stream int) *RetransmitWindow { return (*p.windows.Load())[stream] }

// Published is RetransmitWindow.Published of a stream in the current loop.
func (p *Player) Published(stream int) moldcast.Seq { return p.window(stream).Published() }

// Config returns the configuration with its defaults. The caller must not change the streams.
func (p *Player) Config() Config { return p.cfg }

// Span returns the recorded times of the first packet and the last message of the replay.
func (p *Player) Span() (first, last time.Time) { return p.first, p.last }

// Status returns the progress.
func (p *Player) Status() Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	status := p.status
	status.Stopping = p.quit.Load()
	return status
}

func (p *Player) wakeUp() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// Run publishes all streams, and then repeats their end for Config.Linger. An interruption of that final wait is no error.
// The report is valid even after an error. Call it once.
func (p *Player) Run(ctx context.Context) (Report, error) {
	var err error
	c := newConductor(p, pace.New(p.cfg.Pace))
	if ctx.Err() != nil {
		p.Quit()
	}
	defer context.AfterFunc(ctx, p.Quit)()
	go func() { // A SystemWaiter locks its goroutine to a thread for good, so this must not be the caller's.
		defer close(p.done)
		err = c.run()
	}()
	<-p.done
	return c.report(), err
}

// FollowRepairs lets the replay and its servers see the messages that other processes repair in the archive, until ctx is
// done. If the replay has already read ahead past a hole, it does not send the repaired messages, but receivers can request
// them.
func (p *Player) FollowRepairs(ctx context.Context) {
	var flawed []store.Ref
	for _, s := range p.cfg.Streams {
		info := s.View.Info()
		lacksMessages := info.Missing+info.NeverRecorded > 0
		if lacksMessages || !info.Verdict.Sound() {
			flawed = append(flawed, info.Ref())
		}
	}
	for len(flawed) > 0 && mcast.Sleep(ctx, time.Second) == nil {
		// Loading updates the views of the streams. If an error concerns the replay, its next read reports it.
		_, _ = p.cfg.Streams[0].View.Archive().Load(store.Query{Refs: flawed, Check: store.FilesOnly})
	}
}
