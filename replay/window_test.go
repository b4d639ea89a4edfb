package replay

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
)

// After any seeks, Clip returns only messages that were sent. It returns all of them
// unless the list of skipped ranges is full.
func TestWindowAnswersForWhatWasSent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const first, size = 10, 400
		s := newRetransmitWindow(sessionA, first)
		sent := make(map[moldcast.Seq]bool)
		s.sent(moldcast.Range{First: first, Next: first + 1}, false)
		sent[first] = true
		pos := moldcast.Seq(first + 1)
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			jumped := rapid.IntRange(0, 2).Draw(t, "seek") == 0
			if jumped {
				pos = moldcast.Seq(rapid.IntRange(first, first+size).Draw(t, "to"))
			}
			n := moldcast.Seq(rapid.IntRange(1, 5).Draw(t, "messages"))
			s.sent(moldcast.Range{First: pos, Next: pos + n}, jumped)
			for q := pos; q < pos+n; q++ {
				sent[q] = true
			}
			pos += n
		}
		for q := moldcast.Seq(first - 3); q < first+size+10; q++ {
			r := s.Clip(moldcast.Range{First: q, Next: q + 20})
			if r.First != q || r.Empty() == sent[q] {
				t.Fatalf("requested from %d: %v; sent: %v", q, r, sent[q])
			}
			for k := r.First; k < r.Next; k++ {
				if !sent[k] {
					t.Fatalf("message %d is served, but was not sent", k)
				}
			}
			if r.Len() < 20 && !r.Empty() && sent[r.Next] {
				t.Fatalf("requested from %d: ends at %d, which was sent", q, r.Next)
			}
		}
	})
}

// If the list is full, some published messages are no longer served.
func TestWindowSkippedIsBounded(t *testing.T) {
	s := newRetransmitWindow(sessionA, 1)
	s.sent(moldcast.Range{First: 1, Next: 2}, false)
	q := moldcast.Seq(1)
	for range 2 * maxSkipped {
		q += 10
		s.sent(moldcast.Range{First: q, Next: q + 1}, true)
	}
	if n := len(s.skipped.Ranges()); n > maxSkipped {
		t.Fatalf("%d ranges", n)
	}
	for k := moldcast.Seq(1); k < q; k++ {
		if r := s.Clip(moldcast.Range{First: k, Next: k + 1}); !r.Empty() && (k-1)%10 != 0 {
			t.Fatalf("message %d is served, but was not sent", k)
		}
	}
	// A seek backwards splits ranges, and the list must stay bounded.
	for k := moldcast.Seq(5); k < q; k += 10 {
		s.sent(moldcast.Range{First: k, Next: k + 1}, true)
		if n := len(s.skipped.Ranges()); n > maxSkipped {
			t.Fatalf("%d ranges", n)
		}
	}
}
