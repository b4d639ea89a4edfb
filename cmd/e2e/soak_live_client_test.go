package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books/live"
)

// A screen is a client of /live. It shares the CPU with the server, so it only counts
// what a frame holds. Some screens keep their frames, which are decoded afterwards.
type screen struct {
	symbols []string
	pace    <-chan struct{} // if set, it reads slowly until this is closed
	stopped bool            // Instead, it reads nothing after its snapshot.
	keeps   bool

	seq  atomic.Uint64 // of the last frame
	done chan struct{} // The rest may be read when this is closed.

	err                        error
	refusals                   int
	ready                      time.Time    // when the first snapshot arrived
	from                       moldcast.Seq // of that frame
	snapshots, changes, trades int
	frames                     [][]byte
}

// login obeys Retry-After. It also retries a handshake for which a busy machine was too slow.
func (s *screen) login(ctx context.Context, addr string, wait time.Duration) (*websocket.Conn, error) {
	for ; ; s.refusals++ {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		conn, answer, err := new(websocket.Dialer).DialContext(ctx, "ws://"+addr+"/live?symbols="+strings.Join(s.symbols, ","), nil)
		switch {
		case err == nil:
			return conn, nil
		case answer == nil:
			wait = time.Second
		case answer.StatusCode == http.StatusServiceUnavailable:
			if wait, err = time.ParseDuration(answer.Header.Get("Retry-After") + "s"); err != nil {
				return nil, err
			}
		default:
			return nil, errors.New(answer.Status)
		}
	}
}

// run reads until the server closes the session, or until ctx cuts it.
func (s *screen) run(ctx context.Context, addr string, wait time.Duration) error {
	conn, err := s.login(ctx, addr, wait)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var frame bytes.Buffer
	for number := 1; ; number++ {
		_, r, err := conn.NextReader()
		if frame.Reset(); err == nil {
			_, err = frame.ReadFrom(r)
		}
		if err != nil {
			return cmp.Or(ctx.Err(), err)
		}
		if err := s.count(frame.Bytes(), number); err != nil {
			return err
		}
		if s.pace != nil && s.from > 0 {
			s.pause(ctx)
		}
	}
}

// pause is so long that the five frames between two pings take more than the second
// after which the server conflates.
func (s *screen) pause(ctx context.Context) {
	next := time.After(400 * time.Millisecond)
	if s.stopped {
		next = nil
	}
	select {
	case <-next:
	case <-s.pace:
	case <-ctx.Done():
	}
}

func (s *screen) count(frame []byte, number int) error {
	field := func(name string) string {
		_, rest, _ := bytes.Cut(frame, []byte(name))
		value, _, _ := bytes.Cut(rest, []byte(","))
		return string(value)
	}
	if field(`"frame":`) != strconv.Itoa(number) {
		return fmt.Errorf("frame %d begins with %.40s", number, frame)
	}
	if field(`"state":`) == `"loading"` {
		return nil
	}
	seq, err := strconv.ParseUint(field(`"seq":`), 10, 64)
	if s.from == 0 {
		s.from, s.ready = moldcast.Seq(seq), time.Now()
	}
	s.snapshots += bytes.Count(frame, []byte(`true`))
	s.changes += bytes.Count(frame, []byte(`{"seq":`))
	s.trades += bytes.Count(frame, []byte(`kind"`))
	if s.keeps {
		s.frames = append(s.frames, bytes.Clone(frame))
	}
	s.seq.Store(seq)
	return err
}

// reached reports whether the screen has got a message, or will get no more.
func (s *screen) reached(seq moldcast.Seq) bool { return s.ended() || s.seq.Load() >= uint64(seq) }

func (s *screen) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

func (s *screen) conflated() bool { return s.snapshots > len(s.symbols) }

func (s *screen) closedAsSlow() bool {
	return websocket.IsCloseError(s.err, websocket.ClosePolicyViolation) && strings.Contains(s.err.Error(), "too slow")
}

// history is all that happened to one symbol.
type history struct {
	changes [2][]live.Change // by side
	trades  []book.Trade
}

// between returns the part of a history after the message from, up to and including to.
func (h *history) between(from, to moldcast.Seq) (part history) {
	for side, changes := range h.changes {
		after := func(q moldcast.Seq) int {
			i, _ := slices.BinarySearchFunc(changes, q+1, func(c live.Change, q moldcast.Seq) int { return cmp.Compare(c.Seq, q) })
			return i
		}
		part.changes[side] = changes[after(from):after(max(from, to))]
	}
	for _, t := range h.trades {
		if from < t.Seq && t.Seq <= to {
			part.trades = append(part.trades, t)
		}
	}
	return part
}

// check compares what the screen has received up to its last frame.
func (s *screen) check(want map[string]*history) error {
	var changes, trades int
	for _, symbol := range s.symbols {
		part := want[symbol].between(s.from, moldcast.Seq(s.seq.Load()))
		changes, trades = changes+len(part.changes[book.Bid])+len(part.changes[book.Ask]), trades+len(part.trades)
	}
	if s.trades != trades || s.changes != changes && !s.conflated() || s.snapshots < len(s.symbols) {
		return fmt.Errorf("%d snapshots, %d of %d changes and %d of %d trades", s.snapshots, s.changes, changes, s.trades, trades)
	}
	if !s.keeps {
		return nil
	}
	updates, traded := map[string][]live.Update{}, map[string][]book.Trade{}
	for _, text := range s.frames {
		var f live.Frame
		if err := json.Unmarshal(text, &f); err != nil {
			return err
		}
		for _, u := range f.Books {
			updates[u.Symbol] = append(updates[u.Symbol], u)
		}
		for _, t := range f.Trades {
			traded[t.Symbol] = append(traded[t.Symbol], t)
		}
	}
	for _, symbol := range s.symbols {
		if err := s.checkSymbol(want[symbol], updates[symbol], traded[symbol]); err != nil {
			return fmt.Errorf("%s: %w", symbol, err)
		}
	}
	return nil
}

// checkSymbol wants each update to be either the whole book, or all changes since the previous one.
func (s *screen) checkSymbol(want *history, updates []live.Update, trades []book.Trade) error {
	var levels book.Levels
	var seq moldcast.Seq
	for i, u := range updates {
		changes := want.between(seq, u.Seq).changes
		for side := range book.Side(2) {
			for _, c := range changes[side] {
				levels.Set(side, c.Level)
			}
			if u.Snapshot {
				changes[side] = nil
				for _, level := range levels.Top(side, 0) {
					changes[side] = append(changes[side], live.Change{Level: level})
				}
			}
		}
		if !slices.Equal(u.Bids, changes[book.Bid]) || !slices.Equal(u.Asks, changes[book.Ask]) || u.Seq < seq ||
			u.Bid != levels.Best(book.Bid) || u.Ask != levels.Best(book.Ask) || u.Status != book.OK || i == 0 && !u.Snapshot {
			return fmt.Errorf("update %d is %+v, want %v", i, u, changes)
		}
		seq = u.Seq
	}
	last := moldcast.Seq(s.seq.Load())
	if rest := want.between(seq, last).changes; len(rest[book.Bid])+len(rest[book.Ask]) > 0 {
		return fmt.Errorf("the book lacks the changes %v", rest)
	}
	if all := want.between(s.from, last).trades; !slices.Equal(trades, all) {
		return fmt.Errorf("the trades are %v, want %v", trades, all)
	}
	return nil
}
