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
	windows     atomic.Pointer[[]*RetransmitWindow] // what each stream has published in this loop, followed by the same for the previous loop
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

// New returns a Player. Errors wrap ErrConfig.
func New(c Config) (*Player, error) {
	c.ensureDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	c.Streams = slices.Clone(c.Streams)
	for i := range c.Streams {
		if s := &c.Streams[i]; s.View != nil {
			s.bind() // It sets the functions through which the stream reads its recording.
		}
	}
	p := &Player{cfg: c, commands: make(chan func(*conductor), maxCommands), wake: make(chan struct{}, 1), done: make(chan struct{})}
	p.late = late.NewReporter(c.Log, LateHelp)
	p.status = Status{Loop: 1, Loops: c.Loop, Paused: c.Paused}
	p.newWindows(1)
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

// newWindows creates the windows of a new loop, which is one pass through the recordings. A window records what a stream
// has published, and so may resend. Those of the previous loop are kept, because receivers may still request its messages.
func (p *Player) newWindows(loop int) {
	var all []*RetransmitWindow
	for _, s := range p.cfg.Streams {
		s.Session, _ = LoopSession(s.Session, loop, p.cfg.Loop) // New has checked its length.
		window := NewRetransmitWindow(&s)
		window.servedLimit = p.cfg.RequestWindow
		all = append(all, window)
	}
	if old := p.windows.Load(); old != nil {
		previous, discarded := (*old)[:len(all)], (*old)[len(all):]
		for _, s := range discarded {
			p.retired.add(s.losses())
		}
		all = append(all, previous...)
	}
	p.windows.Store(&all)
	p.index.Store(indexWindows(all))
}

// Published is RetransmitWindow.Published of a stream in the current loop.
func (p *Player) Published(stream int) moldcast.Seq { return (*p.windows.Load())[stream].Published() }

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
