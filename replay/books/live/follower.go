package live

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

const (
	maxPerTick = 100_000         // messages; the rest waits in the archive
	checkEvery = time.Second     // the interval of follower.check
	quietAfter = 5 * time.Second // without a message; the archive does not show whether heartbeats still arrive

	// In a refresh, NYSE sends all orders of a book again, and no message announces the end. So the newest order of a
	// refresh waits this long for another one.
	refreshWait = 2 * time.Second
)

// A follower builds the order books of a channel from the recording that a capture is writing, and feeds them to a hub. The hub
// is the goroutine that serves the channel's WebSocket clients. At each of its ticks, it calls poll, which applies the newly
// stored messages and reports what they have changed. poll leaves the changes of each symbol in the topic that hub.touch
// returns, and the position and the state of the stream in hub.header. The hub then sends both to the clients.
//
// It never applies a message beyond a gap that the capture may still fill. If the books turn out to be wrong or of an old
// recording, poll returns an error, and the hub starts again with a new follower.
type follower struct {
	view    *store.View
	reader  *books.Reader
	inUse   sync.Mutex         // guards reader, because snapshots copy its books
	current func() *store.View // returns the channel's current recording, or nil
	backlog bool               // The last read has stopped at maxPerTick.

	checked time.Time // when check last ran
	missing uint64    // how many messages the recording lacked then
}

// openArchive returns the function with which the hub starts a follower.
func (s *Server) openArchive(channel string) opener {
	return func(ctx context.Context) (feeder, error) {
		f := &follower{current: func() *store.View { return s.Current(channel) }, backlog: true}
		rec, err := f.open(ctx, s.Opener)
		if err != nil {
			return nil, err
		}
		catchUp := func(r *books.Reader) error { return f.catchUp(ctx, r) }
		// Follow passes the newest books that are at hand to catchUp, and may then share them with the snapshot servers.
		return f.poll, s.builders.Run(ctx, func() error { return s.Images.Follow(ctx, rec, &f.inUse, catchUp) })
	}
}

// catchUp builds the books up to the newest message.
func (f *follower) catchUp(ctx context.Context, r *books.Reader) error {
	f.reader = r
	for f.backlog && ctx.Err() == nil {
		if _, err := f.read(func(*book.Event, moldcast.Seq) {}); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// open waits for the first message, which shows the protocol.
func (f *follower) open(ctx context.Context, o *books.Opener) (*books.Recording, error) {
	for {
		f.view = f.current()
		if f.view != nil {
			if rec, err := o.Open(f.view); !errors.Is(err, io.EOF) {
				return rec, err
			}
		}
		if err := mcast.Sleep(ctx, tickEvery); err != nil {
			return nil, err
		}
	}
}

// read applies the messages that are stored, and returns the state of the stream.
func (f *follower) read(report func(*book.Event, moldcast.Seq)) (state string, err error) {
	f.backlog = false
	if err := f.view.Refresh(); err != nil {
		return Stopped, err
	}
	capture := f.view.Activity()
	now := moldcast.StampOf(time.Now())
	apply := func(e *book.Event) { report(e, f.reader.Seq()) }
	for range maxPerTick {
		m, err := f.reader.Peek()
		isRecent := time.Duration(now-m.Arrival).Abs() < refreshWait
		switch {
		case err == io.EOF: // All stored messages are applied.
			switch _, ended := f.view.Ended(); {
			case ended:
				return Ended, nil
			case !capture.Writing:
				return Stopped, nil
			case time.Since(capture.LastTime.Time()) > quietAfter:
				return Quiet, nil
			}
			return Live, nil
		case err != nil:
			return Stopped, err
		case capture.Writing && f.isOpenGap(m):
			return Delayed, nil // The capture either repairs the gap or records it as lost.
		case isRecent && f.reader.DeferRefresh():
			return Delayed, nil // More orders of this refresh may be on their way.
		}
		f.reader.Apply(apply)
	}
	f.backlog = true
	return Delayed, nil
}

// isOpenGap reports whether m is a missing range that the capture may still fill. A range that it has given up has another
// reason than NotCaptured, and one before the first stored message is not waited for.
func (f *follower) isOpenGap(m books.Message) bool {
	return m.Hole != nil && m.Hole.Reason == moldcast.NotCaptured && m.Seq >= f.view.Extent().First
}

// poll passes what is new to the hub, which calls it at each tick.
func (f *follower) poll(h *hub) error {
	if !f.inUse.TryLock() { // The hub must go on with its clients while a snapshot is copied.
		if h.header.State == Live {
			h.header.State = Delayed
		}
		return nil
	}
	defer f.inUse.Unlock()
	if h.header.State == Loading { // This is the first poll, so the hub has no books yet.
		f.reportAll(h)
	}
	state, err := f.read(func(e *book.Event, seq moldcast.Seq) {
		if e.Book != nil {
			f.report(h.touch(e.Book.Symbol), e, seq)
		}
		if e.All { // The message may have changed every book.
			f.reportAll(h)
		}
	})
	h.header = Header{Recording: f.view.Ref().String(), Seq: f.reader.Seq() - 1, State: state}
	if err != nil || f.backlog || time.Since(f.checked) < checkEvery {
		return err
	}
	return f.check()
}

// check returns an error if the books must be built again.
func (f *follower) check() error {
	before := f.missing
	f.checked = time.Now()
	f.missing = books.MissingBelow(f.view, f.reader.Seq())
	if v := f.current(); v != f.view {
		return fmt.Errorf("%v is no longer the current recording", f.view.Ref())
	}
	// Outdated says that messages or instrument definitions which the books lack have been stored since.
	// The rebuild waits until f.missing has stopped changing, so that a long repair does not disconnect the clients repeatedly.
	if f.missing == before && f.reader.Outdated() {
		return errors.New("a hole was repaired or a definition found, so the books are built again")
	}
	return nil
}

// reportAll makes the hub send a new snapshot of every book.
func (f *follower) reportAll(h *hub) {
	for _, b := range f.reader.Books.All() {
		const replaced = true
		f.reportStatus(h.touch(b.Symbol), b, replaced)
	}
}

// report passes the changed levels and the trade of one event to the topic of its symbol, which collects them for the
// clients.
func (f *follower) report(t *topic, e *book.Event, seq moldcast.Seq) {
	for _, c := range e.Changes {
		t.addChange(c.Side, Change{seq, c.Level})
	}
	hasChanged := len(e.Changes) > 0 || e.Quote // Quote also covers a change of the status alone.
	isUnreported := t.update.Status == book.Unknown
	if hasChanged || isUnreported {
		const replaced = false
		f.reportStatus(t, e.Book, replaced)
	}
	if e.Trade != nil {
		t.trades = append(t.trades, *e.Trade)
	}
}

// reportStatus copies the status of a book to its topic. If replaced is set, clients get a snapshot instead of changes.
func (f *follower) reportStatus(t *topic, b *book.Book, replaced bool) {
	u := Update{Snapshot: replaced, Seq: b.Seq, Status: b.Status(), Fault: b.Fault, AssumedDepth: f.reader.Books.AssumedDepth(b)}
	if b.Seq != 0 {
		u.Time = b.Time.Time().UTC()
	}
	t.levels = &b.Levels
	t.setStatus(u)
}
