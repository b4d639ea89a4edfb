package replay

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// keep is a Sender that lists the session, sequence and first message of each packet.
type keep struct{ sent []string }

func (k *keep) Send(batch [][]byte) (int, error) {
	for _, b := range batch {
		if p, err := moldcast.Parse(b); err == nil && p.Kind == moldcast.Data {
			k.sent = append(k.sent, fmt.Sprintf("%s %d %s", p.Session, p.First, p.Msgs.Next()))
		}
	}
	return len(batch), nil
}

// text returns the message of a channel at seq. It is random, so it does not compress.
func text(channel int, seq moldcast.Seq) string {
	rng := rand.New(rand.NewPCG(uint64(channel), uint64(seq)))
	return fmt.Sprintf("%d.%d %x%x%x%x", channel, seq, rng.Uint64(), rng.Uint64(), rng.Uint64(), rng.Uint64())
}

// Busy and nearly empty channels are replayed twice. Equal times keep the order of the channels.
func TestChannelsInSegmentsAreMergedByTime(t *testing.T) {
	channels := envtest.Size(64, 12)
	a, err := store.OpenWriter(t.TempDir(), store.Options{BlockSize: 4 << 10, Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	out := new(keep)
	cfg := Config{Pace: pace.Config{Max: true}, Loop: 2}
	type message struct {
		ms      int // since the day began
		channel int
		seq     moldcast.Seq
	}
	var all []message
	segments := 0
	for ch := range channels {
		name, err := moldcast.ParseSession(fmt.Sprintf("CH%02d", ch))
		if err != nil {
			t.Fatal(err)
		}
		w, err := a.Record(store.Ref{Channel: fmt.Sprintf("c%02d", ch), Session: name, Take: 1})
		if err != nil {
			t.Fatal(err)
		}
		n, step := 3, 7000
		if ch%8 == 0 {
			n, step = 3000, 7
		}
		for i := range n {
			m := message{ms: ch%4 + i*step, channel: ch, seq: moldcast.Seq(i + 1)}
			b := moldcast.AppendMessage(nil, []byte(text(ch, m.seq)))
			at := moldcast.StampOf(time.Unix(0, day0+int64(m.ms)*ms))
			if _, err := w.Append(moldcast.Piece{First: m.seq, Msgs: moldcast.MessagesOf(b, 1), Time: at, Arrival: at}); err != nil {
				t.Fatal(err)
			}
			all = append(all, m)
			if i%800 == 799 {
				if err := a.Seal(t.Context(), nil); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		view, err := a.LoadOne(w.Ref(), store.FilesOnly)
		if err != nil {
			t.Fatal(err)
		}
		d, err := report.Show(a, w.Ref())
		if err != nil {
			t.Fatal(err)
		}
		segments = max(segments, len(d.SegmentList))
		cfg.Streams = append(cfg.Streams, Stream{Session: name, Sender: out, View: view, Range: view.Extent()})
	}
	if segments < 3 {
		t.Fatalf("%d segments, want at least 3", segments)
	}
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if len(out.sent) != 2*len(all) {
		t.Fatalf("%d messages were sent, want twice %d", len(out.sent), len(all))
	}
	at := map[string]message{}
	for _, m := range all {
		for loop := 1; loop <= 2; loop++ {
			at[fmt.Sprintf("CH%02d%d %d %s", m.channel, loop, m.seq, text(m.channel, m.seq))] = m
		}
	}
	last := message{ms: -1}
	for i, w := range out.sent {
		m, ok := at[w]
		if !ok {
			t.Fatalf("message %d is %q: never recorded, or sent twice", i, w)
		}
		delete(at, w)
		if i == len(all) {
			last = message{ms: -1}
		}
		if m.ms < last.ms || m.ms == last.ms && m.channel <= last.channel {
			t.Fatalf("message %d, %+v, follows %+v", i, m, last)
		}
		last = m
	}
}
