package moldcast

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

var senderSession = Session{'T', 'A', 'P', 'E', ' ', ' ', ' ', ' ', ' ', ' '}

func newTestSender(t testing.TB, c SenderConfig) *Sender {
	t.Helper()
	c.Session = senderSession
	s, err := NewSender(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func mustPublish(t testing.TB, s *Sender, msgs ...string) {
	t.Helper()
	for _, m := range msgs {
		if err := s.Publish([]byte(m)); err != nil {
			t.Fatal(err)
		}
	}
}

// drain describes each packet that is ready, such as "data 1 [a b]".
func drain(t testing.TB, s *Sender, now Instant) (out []string) {
	t.Helper()
	for {
		b, ok := s.Next(now, nil)
		if !ok {
			break
		}
		out = append(out, printPacket(t, b))
	}
	if b, ok := s.Poll(now, nil); ok {
		out = append(out, printPacket(t, b))
	}
	return out
}

func printPacket(t testing.TB, b []byte) string {
	t.Helper()
	p, err := Parse(b)
	if err != nil {
		t.Fatalf("%x: %v", b, err)
	}
	if p.Session != senderSession {
		t.Fatalf("session %v", p.Session)
	}
	if p.Kind != Data {
		return fmt.Sprintf("%v %d", p.Kind, p.First)
	}
	var msgs []string
	for p.Msgs.Len() > 0 {
		msgs = append(msgs, string(p.Msgs.Next()))
	}
	return fmt.Sprintf("data %d %v", p.First, msgs)
}

func equal[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func TestSenderPacksMessagesUpToTheMTU(t *testing.T) {
	// 64 - 28 - 20 leaves 16 bytes for framed messages.
	s := newTestSender(t, SenderConfig{MTU: 64})
	equal(t, "opening", drain(t, s, 1), []string{"heartbeat 1"})
	mustPublish(t, s, "abcd", "ef")
	equal(t, "not full yet", drain(t, s, 1), nil)
	mustPublish(t, s, "ghijk") // 6 + 4 + 7 > 16
	equal(t, "full", drain(t, s, 2), []string{"data 1 [abcd ef]"})
	mustPublish(t, s, "lmnop12") // 7 + 9 = 16: exactly full
	equal(t, "exactly full", drain(t, s, 3), []string{"data 3 [ghijk lmnop12]"})
	mustPublish(t, s, "x", "longer than a packet of this MTU", "y")
	s.Flush()
	equal(t, "long message alone", drain(t, s, 4), []string{"data 5 [x]", "data 6 [longer than a packet of this MTU]", "data 7 [y]"})
	mustPublish(t, s, "")
	s.Flush()
	equal(t, "empty message", drain(t, s, 5), []string{"data 8 []"})
	s.Flush()
	equal(t, "nothing to flush", drain(t, s, 6), nil)
}

func TestSenderLimitsMessagesPerPacket(t *testing.T) {
	s := newTestSender(t, SenderConfig{PacketMessages: 2})
	mustPublish(t, s, "a", "b", "c")
	equal(t, "two a packet", drain(t, s, 1), []string{"data 1 [a b]"})
	s.Finish()
	equal(t, "end after the rest", drain(t, s, 2), []string{"data 3 [c]", "end 4"})
	if err := s.Publish(nil); !errors.Is(err, ErrFinished) {
		t.Errorf("Publish after Finish: %v", err)
	}
}

func TestIdleSenderSendsHeartbeats(t *testing.T) {
	const ms = Instant(time.Millisecond)
	s := newTestSender(t, SenderConfig{First: 484311999, Heartbeat: 50 * time.Millisecond})
	equal(t, "first of all", s.Deadline(), Instant(0))
	equal(t, "where it begins", drain(t, s, 10*ms), []string{"heartbeat 484311999"})
	equal(t, "deadline", s.Deadline(), 60*ms)
	equal(t, "before", drain(t, s, 60*ms-1), nil)
	equal(t, "due", drain(t, s, 60*ms), []string{"heartbeat 484311999"})
	mustPublish(t, s, "a")
	s.Flush()
	equal(t, "data", drain(t, s, 70*ms), []string{"data 484311999 [a]"})
	mustPublish(t, s, "b")
	equal(t, "data put it off", drain(t, s, 119*ms), nil)
	// What was published but not sent is not revealed.
	equal(t, "carries what was sent", drain(t, s, 120*ms), []string{"heartbeat 484312000"})
	s.Finish()
	equal(t, "end at once", drain(t, s, 121*ms), []string{"data 484312000 [b]", "end 484312001"})
	equal(t, "and repeated", drain(t, s, 170*ms), nil)
	equal(t, "and repeated", drain(t, s, 171*ms), []string{"end 484312001"})
	equal(t, "stats", s.Stats(), SenderStats{Messages: 2, Bytes: 2, Packets: 2, Heartbeats: 3, Ends: 2})
}

func TestSenderEndsAnEmptySession(t *testing.T) {
	s := newTestSender(t, SenderConfig{})
	s.Finish()
	equal(t, "deadline", s.Deadline(), Instant(0))
	equal(t, "end", drain(t, s, 5), []string{"end 1"})
}

// answerFrom returns the packet that answers a request, or nil.
func answerFrom(s *Sender, first Seq, count uint16) []byte {
	framed, n := s.Append(nil, first, int(count), PayloadSize(s.Config().MTU)-HeaderSize)
	if n == 0 {
		return nil
	}
	return append(AppendHeader(nil, s.Config().Session, first, uint16(n)), framed...)
}

func TestSenderAnswersFromItsRing(t *testing.T) {
	for _, first := range []Seq{1, 65530, 484311999, ^Seq(0) - 20} {
		s := newTestSender(t, SenderConfig{First: first, Ring: 6, MTU: 64, PacketMessages: 3})
		for i := range 10 {
			mustPublish(t, s, fmt.Sprintf("m%d", i))
			drain(t, s, 1)
		}
		equal(t, "left the ring", len(answerFrom(s, first+2, 5)), 0)
		equal(t, "not sent yet", len(answerFrom(s, first+9, 1)), 0)
		for at, want := range map[Seq]string{3: "[m3 m4 m5 m6]", 7: "[m7 m8]"} {
			equal(t, "answer", printPacket(t, answerFrom(s, first+at, EndCount)), fmt.Sprint("data ", first+at, " ", want))
		}
	}
}

func TestSenderRefusesWhatExceedsItsLimits(t *testing.T) {
	s := newTestSender(t, SenderConfig{Ring: 3})
	if err := s.Publish(make([]byte, MaxMessage+1)); !errors.Is(err, ErrTooLong) {
		t.Errorf("too long: %v", err)
	}
	mustPublish(t, s, "a", "b", "c")
	if err := s.Publish([]byte("d")); !errors.Is(err, ErrRingFull) {
		t.Errorf("unsent messages fill the ring: %v", err)
	}
	s.Flush()
	drain(t, s, 1)
	mustPublish(t, s, "d")
	equal(t, "kept", s.Kept(), Range{First: 1, Next: 4})

	s = newTestSender(t, SenderConfig{First: ^Seq(0) - 2})
	mustPublish(t, s, "x", "y")
	s.Finish()
	equal(t, "at the end of numbers", drain(t, s, 1),
		[]string{fmt.Sprintf("data %d [x y]", ^Seq(0)-2), fmt.Sprintf("end %d", ^Seq(0))})

	long := make([]byte, MaxMessage)
	s = newTestSender(t, SenderConfig{RingBytes: 64 << 10})
	for range 3 { // one at a time fits the ring
		if err := s.Publish(long); err != nil {
			t.Fatal(err)
		}
		b, ok := s.Next(1, nil)
		if !ok || len(b) != MaxDatagram {
			t.Fatalf("longest message: %d bytes, %v", len(b), ok)
		}
	}
	equal(t, "kept by bytes", s.Kept(), Range{First: 3, Next: 4})

	for _, c := range []SenderConfig{{Ring: -1}, {MTU: 63}, {MTU: 70000}, {PacketMessages: EndCount}, {Heartbeat: -1}} {
		if _, err := NewSender(c); err == nil {
			t.Errorf("%+v is accepted", c)
		}
	}
}

// Each packet and each answer is compared with the list.
func TestSenderMatchesAListOfRandomMessages(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		first := Seq(rapid.SampledFrom([]uint64{1, 60000, 484311999, 1<<63 - 5, ^uint64(0) - 5000}).Draw(rt, "first"))
		c := SenderConfig{
			Session:        senderSession,
			First:          first,
			Ring:           rapid.IntRange(1, 40).Draw(rt, "ring"),
			RingBytes:      64 << 10,
			MTU:            rapid.IntRange(64, 400).Draw(rt, "mtu"),
			PacketMessages: rapid.IntRange(1, 9).Draw(rt, "perPacket"),
		}
		longest := rapid.SampledFrom([]int{3, 60, 500, 30000}).Draw(rt, "longest")
		s, err := NewSender(c)
		if err != nil {
			rt.Fatal(err)
		}
		var all [][]byte
		sent := first
		check := func(b []byte, alone int) Range {
			p, err := Parse(b)
			if err != nil {
				rt.Fatal(err)
			}
			if len(b) > PayloadSize(c.MTU) && p.Msgs.Len() != 1 {
				rt.Fatalf("%d messages in %d bytes", p.Msgs.Len(), len(b))
			}
			if p.Msgs.Len() > alone {
				rt.Fatalf("%d messages, want at most %d", p.Msgs.Len(), alone)
			}
			r := p.Range()
			for q := r.First; q < r.Next; q++ {
				if got := p.Msgs.Next(); !bytes.Equal(got, all[q-first]) {
					rt.Fatalf("message %d differs", q)
				}
			}
			return r
		}
		take := func() {
			for {
				b, ok := s.Next(1, nil)
				if !ok {
					return
				}
				r := check(b, c.PacketMessages)
				if r.First != sent {
					rt.Fatalf("packet %v after %d", r, sent)
				}
				sent = r.Next
			}
		}
		for range rapid.IntRange(1, 120).Draw(rt, "steps") {
			switch rapid.IntRange(0, 5).Draw(rt, "step") {
			case 0, 1, 2:
				m := bytes.Repeat([]byte{byte(len(all))}, rapid.IntRange(0, longest).Draw(rt, "length"))
				err := s.Publish(m)
				if errors.Is(err, ErrRingFull) {
					s.Flush()
					take()
					err = s.Publish(m)
				}
				if err != nil {
					rt.Fatal(err)
				}
				all = append(all, m)
			case 3:
				s.Flush()
				take()
				if sent != first+Seq(len(all)) {
					rt.Fatalf("flushed to %d of %d", sent, first+Seq(len(all)))
				}
			case 4:
				take()
			case 5:
				at := first + Seq(rapid.IntRange(0, len(all)+1).Draw(rt, "ask"))
				count := uint16(rapid.SampledFrom([]int{1, 2, 10, EndCount}).Draw(rt, "count"))
				b := answerFrom(s, at, count)
				kept := s.Kept()
				if (b != nil) != kept.Contains(at) {
					rt.Fatalf("asked %d, kept %v: %v", at, kept, b)
				}
				if b != nil {
					if r := check(b, int(count)); r.First != at || r.Next > sent {
						rt.Fatalf("asked %d, got %v, sent to %d", at, r, sent)
					}
				}
			}
			if n := int(s.Sent() - s.Kept().First); n > c.Ring {
				rt.Fatalf("%d messages in a ring of %d", n, c.Ring)
			}
			if longest <= 500 && int(sent-first) >= c.Ring && int(s.Sent()-s.Kept().First) < c.Ring {
				rt.Fatalf("ring of %d keeps %d", c.Ring, s.Sent()-s.Kept().First)
			}
		}
	})
}

func TestSenderDoesNotAllocate(t *testing.T) {
	s := newTestSender(t, SenderConfig{Ring: 1024, RingBytes: 64 << 10})
	msg := make([]byte, 40)
	buf := make([]byte, 0, 2048)
	n := testing.AllocsPerRun(5000, func() {
		if err := s.Publish(msg); err != nil {
			t.Fatal(err)
		}
		if b, ok := s.Next(1, buf); ok && len(b) < 1000 {
			t.Fatal(len(b))
		}
		s.Append(buf, s.Sent()-1, 20, 1400)
	})
	if n != 0 {
		t.Errorf("%v allocations a message", n)
	}
}

func BenchmarkSender(b *testing.B) {
	s := newTestSender(b, SenderConfig{})
	msg := make([]byte, 40)
	buf := make([]byte, 0, 2048)
	b.SetBytes(40)
	b.ReportAllocs()
	for b.Loop() {
		_ = s.Publish(msg)
		s.Next(1, buf)
	}
}
