package itchgen

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"math"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// Users recreate files from a seed, so the output must never change.
func TestSeedGivesTheSameMessagesInEveryVersion(t *testing.T) {
	h := sha256.New()
	g := NewGenerator(20000, 1)
	for m, ok := g.Next(); ok; m, ok = g.Next() {
		h.Write(m)
	}
	const want = "c2315396f6b102552d4a2f983821fed457ec88b7f595c6be257804fd0799a429"
	if got := hex.EncodeToString(h.Sum(nil)); got != want {
		t.Errorf("20000 messages of seed 1: %s, want %s", got, want)
	}
}

func TestGeneratorKeepsTimeOrderAndSharesOfTypes(t *testing.T) {
	const n = 50000
	g := NewGenerator(n, 7)
	other := NewGenerator(n, 8)
	counts := map[byte]int{}
	var last time.Duration
	total, differ := 0, false
	for {
		m, ok := g.Next()
		if !ok {
			break
		}
		total++
		counts[m[0]]++
		d, ok := fields.ITCHTime(m)
		if !ok || d < last {
			t.Fatalf("message %d: time %v after %v", total, d, last)
		}
		last = d
		o, _ := other.Next()
		differ = differ || !bytes.Equal(m, o)
	}
	if total != n || !differ {
		t.Fatalf("%d messages, other seed differs: %v", total, differ)
	}
	for _, k := range kinds {
		got := float64(counts[k.code]) / n
		if want := float64(k.share) / 1000; math.Abs(got-want) > 0.1 || got == 0 {
			t.Errorf("%c: share %.3f, want about %.3f", k.code, got, want)
		}
	}
	if n := testing.AllocsPerRun(1000, func() { other.done--; other.Next() }); n != 0 {
		t.Errorf("%v allocations per message", n)
	}
}
