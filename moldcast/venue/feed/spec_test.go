package feed_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// wantSpecWritesAgain checks that the stored text of a spec, and what it has stored of b, give b again.
func wantSpecWritesAgain(t *testing.T, spec feed.Framing, p *feed.Packet, b []byte) {
	t.Helper()
	e, err := feed.NewEncoder(spec.Properties().Feed(p.Unit), p.Session)
	if err != nil {
		t.Fatal(err)
	}
	var got []byte
	if p.Kind == moldcast.Data {
		got = e.Append(nil, pieceOf(p))
	} else {
		got = e.AppendControl(nil, controlOf(p))
	}
	if !bytes.Equal(got, b) {
		t.Fatalf("%s:\nparsed  %x\nencoded %x", spec.Properties().Spec, b, got)
	}
}

// An invention is a random spec with a valid datagram.
type invention struct {
	text     string
	datagram []byte
	first    moldcast.Seq
	numbers  int
}

func invent(r *rand.Rand) (v invention) {
	noise := func(n int) (b []byte) {
		for range n {
			b = append(b, byte(r.Uint32()&uint32(r.IntN(2)*255)))
		}
		return b
	}
	order := []string{"big", "little"}[r.IntN(2)]
	number := func(n uint64, width int) []byte {
		b := le.AppendUint64(nil, n)[:width]
		if order == "big" {
			slices.Reverse(b)
		}
		return b
	}
	v.first = moldcast.Seq(1 + r.Uint32N(1<<32-1))
	v.numbers = 1 + r.IntN(5)
	var body []byte
	at, width, omitted := r.IntN(3), 1+r.IntN(2), r.IntN(2)
	for range v.numbers {
		rest := noise(r.IntN(9))
		body = slices.Concat(body, noise(at), number(uint64(at+width+len(rest)-omitted), width), rest)
	}
	parts := map[string][]byte{
		"sequence": number(uint64(v.first), 4+r.IntN(5)), "count": number(uint64(v.numbers), 1+r.IntN(2)), "size": {0, 0},
		"session": noise(1 + r.IntN(10)), "unit": noise(1 + r.IntN(4)), "time": noise(8), "": noise(r.IntN(8)),
	}
	keys := []string{"sequence", "count", "size", "session", "unit", "time", ""}
	r.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	sizeAt := -1
	for _, key := range keys {
		if key != "sequence" && r.IntN(3) == 0 {
			continue
		}
		if key == "size" {
			sizeAt = len(v.datagram)
		}
		if key != "" {
			v.text += fmt.Sprintf("%s=%d:%d ", key, len(v.datagram), len(parts[key]))
		}
		v.datagram = append(v.datagram, parts[key]...)
	}
	v.text += fmt.Sprintf("order=%s header=%d", order, len(v.datagram))
	v.datagram = append(v.datagram, body...)
	if sizeAt >= 0 {
		copy(v.datagram[sizeAt:], number(uint64(len(v.datagram)), 2))
	}
	if !strings.Contains(v.text, "count") || r.IntN(2) == 0 {
		v.text += fmt.Sprintf(" length=%d:%d+%d", at, width, omitted)
	}
	if r.IntN(4) == 0 {
		v.text += " numbers=packets"
		v.numbers = 1
	}
	return v
}

func TestAnySpecFindsTheNumbersAndWritesTheDatagramAgain(t *testing.T) {
	for seed := range uint64(3000) {
		v := invent(rand.New(rand.NewPCG(seed, 0)))
		spec, err := feed.NewFramingSpec("acme", v.text)
		if err != nil {
			t.Fatalf("%s: %v", v.text, err)
		}
		p := new(feed.Packet)
		if err := spec.Parse(v.datagram, p); err != nil || p.First != v.first || p.Msgs.Len() != v.numbers {
			t.Fatalf("%s, %x: got %+v and %v", v.text, v.datagram, factsOf(p), err)
		}
		wantSpecWritesAgain(t, spec, p, v.datagram)
	}
}

// A comparison of one message must show that two takes differ, or a discontinuity would be proved falsely.
func TestEachMessageOfAWholeDatagramDependsOnItsBytes(t *testing.T) {
	const header = "06 001a 4f 20 00 00000007 03" + ctaTime
	ours, theirs := parse(t, "opra", datagram(header+"4f6b 4f6b 00")).Msgs, parse(t, "opra", datagram(header+"4f6b 4f71 00")).Msgs
	for ours.Len() > 0 {
		if m := ours.Next(); bytes.Equal(m, theirs.Next()) {
			t.Errorf("both have the message %x", m)
		}
	}
}

func FuzzSpec(f *testing.F) {
	for _, e := range examples {
		if text := framing(f, e.feed).Properties().Spec; text != "" {
			f.Add(text, e.datagram)
		}
	}
	f.Fuzz(func(t *testing.T, text string, b []byte) {
		p := new(feed.Packet)
		if spec, err := feed.NewFramingSpec("acme", text); err == nil && len(b) <= moldcast.MaxDatagram && spec.Parse(b, p) == nil {
			wantSpecWritesAgain(t, spec, p, b)
		}
	})
}

// With another text, an upgrade would begin a needless take.
func TestB3StoresTheSpecOfVersion11(t *testing.T) {
	const want = "header=16 heartbeat=22:2=2 heartbeat_has=none length=0:2 numbers=packets order=little sequence=4:4 session=2:2 time=8:8 unit=0:1"
	if got := framing(t, "b3-umdf").Properties().Spec; got != want {
		t.Error(got)
	}
}
