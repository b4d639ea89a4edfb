package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

func message(q moldcast.Seq) string { return fmt.Sprint("message ", q) }

func framed(first moldcast.Seq, n int, text func(moldcast.Seq) string) moldcast.Messages {
	var b []byte
	for i := range n {
		b = moldcast.AppendMessage(b, []byte(text(first+moldcast.Seq(i))))
	}
	return moldcast.MessagesOf(b, n)
}

const second = moldcast.Stamp(time.Second)

// holed returns an ended recording of 1..200 without 51..149.
func holed(t *testing.T) *store.Recording {
	return ended(recording(t, moldcast.Range{First: 1, Next: 51}, moldcast.Range{First: 150, Next: 201}))
}

// ended adds an End of Session, because most servers of these tests would send further messages for ever.
func ended(w *store.Recording) *store.Recording {
	head := w.Held().HighWaterMark
	w.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: head, Stamp: moldcast.Stamp(head) * second})
	return w
}

// recording stores the given messages. Message q has the time of q seconds.
func recording(t *testing.T, ranges ...moldcast.Range) *store.Recording {
	t.Helper()
	_, w := recordingFrom(t, 0, ranges...)
	return w
}

// recordingFrom is like recording, but the times count from start.
func recordingFrom(t *testing.T, start moldcast.Stamp, ranges ...moldcast.Range) (*store.Archive, *store.Recording) {
	t.Helper()
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	s, _ := moldcast.ParseSession("S")
	w, err := a.Record(store.Ref{Channel: "c", Session: s, Take: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close(); a.Close() })
	for _, r := range ranges {
		for q := r.First; q < r.Next; q++ {
			at := start + moldcast.Stamp(q)*second
			if _, err := w.Append(moldcast.Piece{First: q, Msgs: framed(q, 1, message), Time: at, Arrival: at}); err != nil {
				t.Fatal(err)
			}
		}
	}
	return a, w
}

// archiveOf returns a source with the messages of recordingFrom.
func archiveOf(t *testing.T, start moldcast.Stamp, ranges ...moldcast.Range) source {
	t.Helper()
	a, w := recordingFrom(t, start, ranges...)
	return &archiveSource{a.Dir(), listing.Describe(w.View())}
}

// answerOnLoopback starts a request server that sends the datagrams that fn returns.
func answerOnLoopback(t *testing.T, fn func(moldcast.Request) [][]byte) *server {
	t.Helper()
	sock, err := mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:0")})
	if err != nil {
		t.Fatal(err)
	}
	return answerOn(t, sock, fn)
}

// answerInBubble is like answerOnLoopback, but uses a simulated network. A slow machine cannot use
// up a budget there.
func answerInBubble(t *testing.T, fn func(moldcast.Request) [][]byte) *server {
	t.Helper()
	network := mcasttest.NewNetwork(mcasttest.Config{Latency: time.Millisecond})
	sock, err := network.Listen(mcast.ListenConfig{})
	if err != nil {
		t.Fatal(err)
	}
	s := answerOn(t, sock, fn)
	s.listen = func() (mcast.Socket, error) { return network.Listen(mcast.ListenConfig{}) }
	return s
}

func answerOn(t *testing.T, sock mcast.Socket, fn func(moldcast.Request) [][]byte) *server {
	t.Cleanup(func() { sock.Close() })
	go func() {
		ds := make([]mcast.Datagram, 1)
		for {
			if _, err := sock.ReadBatch(ds); err != nil {
				return
			}
			if r, err := moldcast.ParseRequest(ds[0].Data); err == nil {
				for _, d := range fn(r) {
					_, _ = sock.WriteBatch([]mcast.Datagram{{Data: d, Dst: ds[0].Src}})
				}
			}
		}
	}()
	s, _ := moldcast.ParseSession("S")
	return &server{session: s, config: receiver.Config{Servers: []receiver.Server{{Addr: mcast.At(sock.LocalAddr())}}}, timeout: 500 * time.Millisecond}
}

func TestServerMayLackTheEdgesOrTheHole(t *testing.T) {
	for _, test := range []struct {
		from, next moldcast.Seq
		left       int
	}{{51, 150, 0}, {1, 51, 1}} {
		synctest.Test(t, func(t *testing.T) {
			src := answerInBubble(t, func(r moldcast.Request) [][]byte {
				if r.First < test.from || r.First >= test.next {
					return nil
				}
				return [][]byte{packet(r.Session, r.First, min(int(r.Count), 7, int(test.next-r.First)), message)}
			})
			res, err := fillFrom(t.Context(), holed(t), []source{src}, slog.New(slog.DiscardHandler))
			if err != nil || res.failures != nil || len(res.Remaining) != test.left {
				t.Errorf("%d..%d: %+v %v %v", test.from, test.next-1, res, res.failures, err)
			}
		})
	}
}

func packet(s moldcast.Session, first moldcast.Seq, n int, text func(moldcast.Seq) string) []byte {
	return append(moldcast.AppendHeader(nil, s, first, uint16(n)), framed(first, n, text).Framed()...)
}

func TestOnlyMissingMessagesAreStoredWithInterpolatedTimes(t *testing.T) {
	synctest.Test(t, fromServer)
}

func fromServer(t *testing.T) {
	w := holed(t)
	otherSession, _ := moldcast.ParseSession("OTHER")
	lie := func(moldcast.Seq) string { return "lie" }
	src := answerInBubble(t, func(r moldcast.Request) [][]byte {
		n := min(int(r.Count), 7)
		if r.First <= 100 && 100 < r.First+moldcast.Seq(n) {
			n = int(100 - r.First) // The server lacks message 100.
		}
		out := [][]byte{
			packet(otherSession, r.First, 3, lie),
			packet(r.Session, 5000, 3, lie), // This was not requested.
			{1, 2, 3},
		}
		if n > 0 {
			// The answer begins before the request, but it never includes message 100.
			before := min(2, r.First-1)
			if r.First > 100 {
				before = min(before, r.First-101)
			}
			out = append(out, packet(r.Session, r.First-before, n+int(before), message))
		}
		return out
	})
	res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if res.Holes != 1 || res.Messages != 98 || len(res.Remaining) != 1 || res.Remaining[0] != (moldcast.Hole{Range: moldcast.Range{First: 100, Next: 101}, Reason: moldcast.NotCaptured}) {
		t.Fatalf("%+v", res)
	}
	if res.Compared != 101 {
		t.Errorf("compared %d messages, want the 101 that were held", res.Compared)
	}
	c := w.View().Cursor(1)
	for at := moldcast.Seq(1); at <= 200; {
		p, err := c.Next()
		if hole := (*moldcast.HoleError)(nil); errors.As(err, &hole) {
			at = hole.Hole.Range.Next
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if filled := at > 50 && at < 150; filled != (p.Flags&moldcast.Repaired != 0) || filled != (p.Line == moldcast.AnswerLine) {
			t.Errorf("message %d: flags %d, line %d", at, p.Flags, p.Line)
		}
		if p.Time != moldcast.Stamp(at)*second {
			t.Errorf("message %d has the time %v, want second %d", at, p.Time.Time(), at)
		}
		for ; p.Msgs.Len() > 0; at++ {
			if got := string(p.Msgs.Next()); got != message(at) {
				t.Fatalf("message %d is %q", at, got)
			}
		}
	}
}

func TestOneDifferentMessageEndsTheUseOfASource(t *testing.T) { synctest.Test(t, fromOtherTake) }

func fromOtherTake(t *testing.T) {
	w := holed(t)
	src := answerInBubble(t, func(r moldcast.Request) [][]byte {
		return [][]byte{packet(r.Session, r.First, min(int(r.Count), 9), func(q moldcast.Seq) string {
			if q == 150 {
				return "another"
			}
			return message(q)
		})}
	})
	res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
	var c *ConflictError
	if err != nil || !errors.As(errors.Join(res.failures...), &c) || c.Seq != 150 {
		t.Fatalf("%v, %v", err, res.failures)
	}
	if res.Messages != 0 || len(res.Remaining) != 1 {
		t.Errorf("%+v", res)
	}
}

// Each server has the same take, but its answers may be lost, or may never overlap.
func TestAnHonestServerLeavesNoDoubt(t *testing.T) {
	t.Parallel()
	const length = 1000
	for round := range envtest.Size(300, 12) {
		synctest.Test(t, func(t *testing.T) {
			random := envtest.Rand(2, uint64(round))
			kind := []string{"short answers", "large messages", "original packets"}[round%3]
			text := message
			if kind == "large messages" {
				text = func(q moldcast.Seq) string { return fmt.Sprintf("%800d", q) }
			}
			w := recording(t)
			for q := moldcast.Seq(1 + random.IntN(200)); q <= length; q += moldcast.Seq(1 + random.IntN(1<<random.IntN(8))) {
				if _, err := w.Append(moldcast.Piece{First: q, Msgs: framed(q, 1, text), Time: second}); err != nil {
					t.Fatal(err)
				}
			}
			w.Expect(length + 1)
			src := answerInBubble(t, func(r moldcast.Request) (packets [][]byte) {
				first, size, most := r.First, min(int(r.Count), 7), 1
				switch kind {
				case "large messages":
					size = 1
				case "original packets":
					first, size, most = first-(first-1)%4, 4, 3
				}
				for ; most > 0 && first < min(r.Range().Next, length+1) && random.IntN(20) > 0; most-- {
					packets = append(packets, packet(r.Session, first, min(size, int(length+1-first)), text))
					first += moldcast.Seq(size)
				}
				return packets
			})
			src.timeout = time.Minute
			res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
			if info := w.View().Info(); err != nil || info.Messages != length || info.Verdict != store.Intact {
				t.Errorf("round %d with %s: %d messages, the doubts %v, the errors %v and %v", round, kind, info.Messages, info.Doubts, res.failures, err)
			}
		})
	}
}

func TestSilentServerIsSkipped(t *testing.T) {
	w := holed(t)
	silent := answerOnLoopback(t, func(moldcast.Request) [][]byte { return nil })
	silent.timeout = 50 * time.Millisecond
	good := answerOnLoopback(t, func(r moldcast.Request) [][]byte {
		return [][]byte{packet(r.Session, r.First, min(int(r.Count), 20), message)}
	})
	good.timeout = 5 * time.Minute // It is not used up, because every request is answered.
	res, err := fillFrom(t.Context(), w, []source{silent, good}, slog.New(slog.DiscardHandler))
	if err != nil || len(res.Remaining) != 0 || res.Messages != 99 || res.Filled[0].Source != good.Name() {
		t.Fatalf("%+v %v", res, err)
	}
	// Without another source, the hole remains.
	silent = answerOnLoopback(t, func(moldcast.Request) [][]byte { return nil })
	silent.timeout = 50 * time.Millisecond
	res, err = fillFrom(t.Context(), holed(t), []source{silent}, slog.New(slog.DiscardHandler))
	if err != nil || !errors.Is(errors.Join(res.failures...), errSilent) || len(res.Remaining) != 1 {
		t.Errorf("%+v %v", res, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := fillFrom(ctx, holed(t), []source{silent}, slog.New(slog.DiscardHandler)); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
}

// A server may go down after any answer. If it returns within the budget, the
// repair completes. Otherwise the repair ends with the budget.
func TestServerMayPauseWithinItsBudget(t *testing.T) {
	t.Parallel()
	const budget = time.Minute
	for _, outage := range []time.Duration{budget / 2, time.Hour} {
		for answers := 0; answers < 30; answers += envtest.Size(1, 7) {
			synctest.Test(t, func(t *testing.T) {
				w, began, left := holed(t), time.Now(), answers
				src := answerInBubble(t, func(r moldcast.Request) [][]byte {
					if left--; left < 0 && time.Since(began) < outage {
						return nil
					}
					return [][]byte{packet(r.Session, r.First, min(int(r.Count), 7), message)}
				})
				src.timeout = budget
				res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
				ok := errors.Is(errors.Join(res.failures...), errSilent)
				if outage < budget {
					ok = err == nil && res.failures == nil && res.Messages == 99 && res.Compared == 101
				}
				if took := time.Since(began); !ok || took > budget+time.Second {
					t.Errorf("down for %v after %d answers: %+v, %v after %v", outage, answers, res, err, took)
				}
			})
		}
	}
}

// Foreign messages that arrive before a difference shows are stored behind a discontinuity.
func TestServerThatRestartsIsRefused(t *testing.T) {
	t.Parallel()
	for name, held := range map[string][]moldcast.Range{
		"a hole":      {{First: 1, Next: 51}, {First: 150, Next: 201}},
		"a late join": {{First: 150, Next: 201}},
	} {
		for _, outage := range []time.Duration{0, 100 * time.Millisecond, 2 * time.Second} {
			for answers := 1; answers < 30; answers += envtest.Size(1, 7) {
				synctest.Test(t, func(t *testing.T) {
					w, began, left := ended(recording(t, held...)), time.Now(), answers
					src := answerInBubble(t, func(r moldcast.Request) [][]byte {
						text := message
						if left--; left < 0 && time.Since(began) < outage {
							return nil
						} else if left < 0 {
							text = func(moldcast.Seq) string { return "other" }
						}
						return [][]byte{packet(r.Session, r.First, min(int(r.Count), 7), text)}
					})
					src.timeout = time.Minute
					res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
					err = errors.Join(append(res.failures, err)...)
					if err == nil {
						t.Errorf("%s, down for %v after %d answers: no error", name, outage, answers)
					}
					for q := moldcast.Seq(1); q <= 200; q++ {
						c, _ := compare.Messages(w.View(), q, framed(q, 1, message), true)
						if c.Different > 0 && w.View().DiscontinuitiesIn(moldcast.Only(q)).Empty() {
							t.Fatalf("%s, down for %v after %d answers: message %d is foreign, and in no doubt", name, outage, answers, q)
						}
					}
				})
			}
		}
	}
}

func TestMessagesBeforeALateJoinNeverCreateAHole(t *testing.T) {
	const joined = 2*stepMessages + 100
	for name, c := range map[string]struct {
		has       func(q moldcast.Seq) bool
		differs   moldcast.Seq
		wantFirst moldcast.Seq
	}{
		"everything":        {func(moldcast.Seq) bool { return true }, 0, 1},
		"a later beginning": {func(q moldcast.Seq) bool { return q >= 5000 }, 0, 5000},
		"a hole":            {func(q moldcast.Seq) bool { return q != 20_000 }, 0, 20_001},
		"a hole at a step":  {func(q moldcast.Seq) bool { return q != joined-stepMessages-1 }, 0, joined - stepMessages},
		"nothing earlier":   {func(q moldcast.Seq) bool { return q >= joined }, 0, joined},
		"nothing in common": {func(q moldcast.Seq) bool { return q < joined }, 0, joined},
		"part of the edge":  {func(q moldcast.Seq) bool { return q < joined+49 }, 0, joined},
		"another take":      {func(moldcast.Seq) bool { return true }, joined + 49, joined},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := ended(recording(t, moldcast.Range{First: joined, Next: joined + 50}))
			src := answerInBubble(t, func(r moldcast.Request) [][]byte {
				n := 0
				for n < min(int(r.Count), 80) && c.has(r.First+moldcast.Seq(n)) {
					n++
				}
				if n == 0 {
					return nil
				}
				return [][]byte{packet(r.Session, r.First, n, func(q moldcast.Seq) string {
					if q == c.differs {
						return "another"
					}
					return message(q)
				})}
			})
			src.timeout = time.Minute
			res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
			if (err != nil) != (c.differs != 0) || res.failures != nil || len(res.Remaining) > 0 || res.NeverRecorded != uint64(c.wantFirst-1) || res.Messages != uint64(joined-c.wantFirst) {
				t.Errorf("%s: %+v, %v, %v", name, res, res.failures, err)
			}
			n := int(joined + 50 - c.wantFirst)
			if got, err := compare.Messages(w.View(), c.wantFirst, framed(c.wantFirst, n, message), true); err != nil || int(got.Same) != n {
				t.Errorf("%s: %+v, %v", name, got, err)
			}
		})
	}
}

func TestMessagesBeforeALateJoinAreNotTakenFromAnotherDay(t *testing.T) {
	const day = moldcast.Stamp(24 * time.Hour)
	for _, next := range []moldcast.Seq{101, 200} {
		_, w := recordingFrom(t, day, moldcast.Range{First: 100, Next: 200})
		yesterday := archiveOf(t, 0, moldcast.Range{First: 1, Next: next})
		res, err := fillFrom(t.Context(), w, []source{yesterday}, slog.New(slog.DiscardHandler))
		if err == nil || res.Messages != 0 {
			t.Errorf("the source ends before %d: %+v, %v", next, res, err)
		}
		// It is no failure if another source has the messages.
		today := archiveOf(t, day, moldcast.Range{First: 1, Next: 200})
		res, err = fillFrom(t.Context(), w, []source{yesterday, today}, slog.New(slog.DiscardHandler))
		if err != nil || len(res.Filled) != 1 || res.Filled[0].Seqs().String() != "1..99" || res.Filled[0].Source != today.Name() {
			t.Errorf("the source ends before %d, and a good one follows: %+v, %v", next, res, err)
		}
	}
}

func TestAnEqualBeginningOfAnotherDayFillsNoHole(t *testing.T) {
	const day = moldcast.Stamp(24 * time.Hour)
	for _, c := range []struct {
		name        string
		storedBelow moldcast.Seq
		sourceStart moldcast.Stamp
		filled      uint64
	}{
		{"the next day begins alike", 8, day, 0},
		{"the source is of the same day", 8, 0, 292},
		{"a later message shows the take", 200, day, 100},
	} {
		_, w := recordingFrom(t, 0, moldcast.Range{First: 1, Next: c.storedBelow})
		w.Expect(300)
		src := archiveOf(t, c.sourceStart, moldcast.Range{First: 1, Next: 300})
		res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
		if err != nil || res.Messages != c.filled {
			t.Errorf("%s: %d messages are filled, want %d; %v", c.name, res.Messages, c.filled, err)
		}
	}
}

// A crash leaves a prefix of the journal.
func TestCrashWhileALateJoinIsFilledCannotLeaveAHole(t *testing.T) {
	a, w := recordingFrom(t, 0, moldcast.Range{First: 100, Next: 110})
	src := archiveOf(t, 0, moldcast.Range{First: 1, Next: 110})
	if _, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if err := a.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	journal, err := os.ReadFile(filepath.Join(a.Dir(), "journal", "000001"))
	if err != nil {
		t.Fatal(err)
	}
	for q := moldcast.Seq(100); q > 0; q-- {
		var found bool
		if _, journal, found = bytes.Cut(journal, framed(q, 1, message).Framed()); !found {
			t.Fatalf("message %d does not follow message %d in the journal", q, q+1)
		}
	}
}

// fillFrom repairs a recording that has no faults.
func fillFrom(ctx context.Context, w *store.Recording, sources []source, log *slog.Logger) (Result, error) {
	f := newFiller(log, "test", verify.Report{})
	err := f.run(ctx, localWriter{w, ctx}, sources)
	return f.Result, err
}

func TestFillFromAServerThatCannotBeComparedIsADiscontinuity(t *testing.T) {
	for oldest, want := range map[moldcast.Seq]store.Verdict{801: store.Unverified, 700: store.Intact} {
		synctest.Test(t, func(t *testing.T) {
			w := recording(t, moldcast.Range{First: 1, Next: 801})
			w.Expect(1001)
			src := answerInBubble(t, func(r moldcast.Request) [][]byte {
				if r.First < oldest || r.First > 1000 {
					return nil
				}
				return [][]byte{packet(r.Session, r.First, min(int(r.Count), 7, int(1001-r.First)), message)}
			})
			_, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
			if info := w.View().Info(); err != nil || info.Messages != 1000 || info.Verdict != want {
				t.Errorf("the server begins at %d: %v, %+v", oldest, err, info)
			}
		})
	}
}

func TestADiscontinuityThatAServerGetsDuringTheRepairIsInherited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, hasDiscontinuity := holed(t), false
		src := answerInBubble(t, func(r moldcast.Request) [][]byte {
			hasDiscontinuity = hasDiscontinuity || r.First > 60 && r.First < 140
			count := min(int(r.Count), 7)
			if hasDiscontinuity && r.First <= 100 { // The discontinuity is 100..101.
				count = min(count, int(101-r.First))
			}
			return [][]byte{packet(r.Session, r.First, count, message)}
		})
		_, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
		if info := w.View().Info(); err != nil || info.Messages != 200 || info.Verdict != store.Unverified {
			t.Errorf("%v, %+v", err, info)
		}
	})
}

func TestAFillNeedsAComparisonThatNoDoubtOfTheSourceCutsOff(t *testing.T) {
	for _, c := range []struct {
		reason moldcast.DoubtReason
		first  moldcast.Seq // of the source; only 1 gives it a neighbour of the hole
		want   store.Verdict
	}{
		{moldcast.Skipped, 1, store.Intact},
		{moldcast.Skipped, 51, store.Unverified},
	} {
		a, theirs := recordingFrom(t, 0, moldcast.Range{First: c.first, Next: 150}, moldcast.Range{First: 160, Next: 163}, moldcast.Range{First: 170, Next: 201})
		theirs.AddDoubt(moldcast.Doubt{Reason: c.reason, Range: moldcast.Range{First: 162, Next: 171}})
		w := recording(t, moldcast.Range{First: 1, Next: 51}, moldcast.Range{First: 150, Next: 160}, moldcast.Range{First: 162, Next: 201})
		_, err := fillFrom(t.Context(), w, []source{&archiveSource{a.Dir(), listing.Describe(theirs.View())}}, slog.New(slog.DiscardHandler))
		if info := w.View().Info(); err != nil || info.Messages != 200 || info.Verdict != c.want {
			t.Errorf("%+v: %v, %+v", c, err, info)
		}
	}
}

// The recording doubts both neighbours of its hole. A whole source proves them and the fill in one run.
func TestAFillNeedsAComparisonThatNoOwnDoubtCutsOff(t *testing.T) {
	for held, isDoubted := range map[moldcast.Range]bool{{First: 9, Next: 121}: true, {First: 1, Next: 201}: false} {
		a, theirs := recordingFrom(t, 0, held)
		w := recording(t, moldcast.Range{First: 1, Next: 11}, moldcast.Range{First: 101, Next: 201})
		w.AddDoubt(moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: moldcast.Range{First: 101, Next: 121}})
		w.AddDoubt(moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: moldcast.Range{First: 9, Next: 11}})
		res, err := fillFrom(t.Context(), w, []source{&archiveSource{a.Dir(), listing.Describe(theirs.View())}}, slog.New(slog.DiscardHandler))
		if err != nil || res.Messages != 90 || !w.View().DiscontinuitiesIn(moldcast.Range{First: 50, Next: 51}).Empty() != isDoubted {
			t.Errorf("%v, %+v", err, w.View().Info())
		}
	}
}

func TestAProofNeedsAllBetweenTheDoubtAndItsAnchor(t *testing.T) {
	a, theirs := recordingFrom(t, 0, moldcast.Range{First: 51, Next: 100}, moldcast.Range{First: 101, Next: 201})
	w := recording(t, moldcast.Range{First: 1, Next: 201})
	w.AddDoubt(moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: moldcast.Range{First: 51, Next: 100}})
	w.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: 100, Next: 151}})
	if res, err := fillFrom(t.Context(), w, []source{&archiveSource{a.Dir(), listing.Describe(theirs.View())}}, slog.New(slog.DiscardHandler)); err != nil || len(res.Proved) > 0 {
		t.Errorf("%v, %+v", err, res)
	}
}

func TestTheNeighboursOfAnUncomparedFillCannotProveIt(t *testing.T) {
	held := []moldcast.Range{{First: 1, Next: 51}, {First: 101, Next: 201}}
	w := recording(t, held...)
	middle := archiveOf(t, 0, moldcast.Range{First: 61, Next: 71})
	rest := archiveOf(t, 0, moldcast.Range{First: 1, Next: 62}, moldcast.Range{First: 71, Next: 201})
	_, err := fillFrom(t.Context(), w, []source{middle, rest, middle}, slog.New(slog.DiscardHandler))
	if info := w.View().Info(); err != nil || info.Messages != 200 || info.Verdict != store.Unverified {
		t.Errorf("%v, %+v", err, info)
	}
}

func TestSourcesThatOverlapProveAFillTogether(t *testing.T) {
	w := holed(t)
	lower, upper := archiveOf(t, 0, moldcast.Range{First: 1, Next: 101}), archiveOf(t, 0, moldcast.Range{First: 100, Next: 201})
	_, err := fillFrom(t.Context(), w, []source{lower, upper}, slog.New(slog.DiscardHandler))
	if info := w.View().Info(); err != nil || info.Verdict != store.Complete {
		t.Errorf("%v, %+v", err, info)
	}
}

func TestADiscontinuityOfEachReasonEndsOnceItHasNoHole(t *testing.T) {
	held := []moldcast.Range{{First: 1, Next: 51}, {First: 61, Next: 101}}
	holed, whole := archiveOf(t, 0, held...), archiveOf(t, 0, moldcast.Range{First: 1, Next: 101})
	for _, reason := range []moldcast.DoubtReason{
		moldcast.Skipped, moldcast.Late, moldcast.Conflict, moldcast.Source, moldcast.Several, moldcast.Unconfirmed,
	} {
		w := recording(t, held...)
		w.AddDoubt(moldcast.Doubt{Reason: reason, Range: moldcast.Range{First: 40, Next: 70}})
		for proved, src := range []source{holed, whole} {
			res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
			if err != nil || len(res.Proved) != proved || len(w.Held().Discontinuities) != 1-proved {
				t.Errorf("%s: %v, %+v", reason, err, res)
			}
		}
	}
}

func TestAProofNeedsAMessageThatIsInNoDoubt(t *testing.T) {
	for _, reason := range []moldcast.DoubtReason{moldcast.Unconfirmed, moldcast.Conflict, moldcast.Several} {
		for held, proved := range map[moldcast.Range]int{{First: 10, Next: 30}: 0, {First: 9, Next: 30}: 2, {First: 10, Next: 31}: 2} {
			synctest.Test(t, func(t *testing.T) {
				w := recording(t, moldcast.Range{First: 1, Next: 41})
				w.AddDoubt(moldcast.Doubt{Reason: reason, Range: moldcast.Range{First: 10, Next: 20}})
				w.AddDoubt(moldcast.Doubt{Reason: moldcast.Unconfirmed, Range: moldcast.Range{First: 20, Next: 30}})
				src := answerInBubble(t, func(r moldcast.Request) [][]byte {
					if !held.Contains(r.First) {
						return nil
					}
					return [][]byte{packet(r.Session, r.First, int(r.Range().Intersect(held).Len()), message)}
				})
				if res, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler)); err != nil || len(res.Proved) != proved {
					t.Errorf("%s, and the server holds %v: %+v, %v", reason, held, res, err)
				}
			})
		}
	}
}

// Two takes may begin with the same messages.
func TestAMatchOnlyBelowAHoleMustCloseIt(t *testing.T) {
	const day = moldcast.Stamp(24 * time.Hour)
	for name, c := range map[string]struct {
		hole, sourceNext moldcast.Seq
		sourceStart      moldcast.Stamp
		isInDoubt        bool
	}{
		"only the first message": {2, 299, 0, true},
		"another day":            {200, 299, day, true},
		"the whole hole":         {200, 300, 0, false},
		"both sides":             {2, 400, day, false},
	} {
		_, w := recordingFrom(t, 0, moldcast.Range{First: 1, Next: c.hole}, moldcast.Range{First: 300, Next: 400})
		src := archiveOf(t, c.sourceStart, moldcast.Range{First: 1, Next: c.sourceNext})
		_, err := fillFrom(t.Context(), w, []source{src}, slog.New(slog.DiscardHandler))
		if err != nil || !w.View().DiscontinuitiesIn(moldcast.Only(250)).Empty() != c.isInDoubt {
			t.Errorf("%s: %v, %+v", name, err, w.View().Info())
		}
	}
}

func TestRepairCatchesUpWithARunningSessionAndEnds(t *testing.T) {
	for _, c := range []struct{ backlog, perSecond float64 }{{300, 3}, {300, 200}, {9000, 0}, {9000, 20}} {
		synctest.Test(t, func(t *testing.T) {
			w := recording(t, moldcast.Range{First: 1, Next: 51}, moldcast.Range{First: 150, Next: 201})
			began := time.Now()
			src := answerInBubble(t, func(r moldcast.Request) [][]byte {
				sent := moldcast.Range{First: 1, Next: 1 + moldcast.Seq(c.backlog+c.perSecond*time.Since(began).Seconds())}
				if !sent.Contains(r.First) {
					return nil
				}
				time.Sleep(20 * time.Millisecond)
				return [][]byte{packet(r.Session, r.First, min(10, int(r.Range().Intersect(sent).Len())), message)}
			})
			src.timeout = time.Minute
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			res, err := fillFrom(ctx, w, []source{src}, slog.New(slog.DiscardHandler))
			if info := w.View().Info(); err != nil || res.failures != nil || info.Messages < uint64(c.backlog) || info.Verdict != store.Intact {
				t.Errorf("%+v: %d messages are %s: %v, %v", c, info.Messages, info.Verdict, err, res.failures)
			}
			time.Sleep(time.Minute) // The server finishes its answers.
		})
	}
}
