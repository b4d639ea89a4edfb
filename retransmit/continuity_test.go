package retransmit_test

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/retransmit"
)

// The discontinuities overlap, and change between the requests. Each answer is as long as they permit.
func TestAnAnswerHasAtMostOneMessageOfEachUnprovedDiscontinuity(t *testing.T) {
	archive, session, f := testArchive(t, t.TempDir()), testSession(t, "DAY"), feed{first: 1, n: 60}
	w := testWriter(t, archive, "c", session, 1)
	f.write(t, w, f.first, f.head())
	addr, _ := serveCatalog(t, retransmit.NewCatalog(archive, nil, slog.New(slog.DiscardHandler)))
	client, random := newAsker(t, addr), envtest.Rand(1, 2)
	var discontinuities []moldcast.Doubt
	isJoined := func(q moldcast.Seq) bool { // with the message before it
		return slices.ContainsFunc(discontinuities, func(d moldcast.Doubt) bool {
			if d.Reason == moldcast.Unconfirmed { // Each of its messages may be wrong.
				return d.Range.Contains(q-1) || d.Range.Contains(q)
			}
			return d.Range.Contains(q) && (d.Range.Contains(q-1) || d.Reason == moldcast.Source)
		})
	}
	for round := range 20 {
		first := moldcast.Seq(1 + random.IntN(f.n))
		discontinuity := moldcast.Doubt{Reason: []moldcast.DoubtReason{moldcast.Skipped, moldcast.Source}[random.IntN(2)], Range: moldcast.Range{First: first, Next: first + moldcast.Seq(1+random.IntN(8))}, Time: moldcast.Stamp(1 + round)}
		if round%2 == 0 {
			discontinuity.State = moldcast.Accepted
		}
		if round%3 == 0 {
			discontinuity.Reason = moldcast.Unconfirmed
		}
		w.SettleDoubt(discontinuity)
		discontinuities = append(discontinuities, discontinuity)
		if len(discontinuities) > 3 {
			discontinuities[0].State = moldcast.Proved
			w.SettleDoubt(discontinuities[0])
			discontinuities = discontinuities[1:]
		}
		for q := f.first; q < f.head(); q++ {
			next := q + 1
			for next < f.head() && !isJoined(next) {
				next++
			}
			r := moldcast.Request{Session: session, First: q, Count: uint16(1 + random.IntN(300))}
			client.ask(r)
			client.expect(r, f.answer(session, next, r, 1472))
		}
	}
}

// Two answers with one large message each count as a proof, so the second one must not cross a discontinuity.
func TestLargeMessagesHideNoDiscontinuity(t *testing.T) {
	archive, session := testArchive(t, t.TempDir()), testSession(t, "DAY")
	w := testWriter(t, archive, "c", session, 1)
	message := append([]byte{700 >> 8, 700 & 255}, make([]byte, 700)...)
	if _, err := w.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(slices.Repeat(message, 4), 4)}); err != nil {
		t.Fatal(err)
	}
	w.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: 2, Next: 4}})
	addr, _ := serveCatalog(t, retransmit.NewCatalog(archive, nil, slog.New(slog.DiscardHandler)))
	client := newAsker(t, addr)
	client.ask(moldcast.Request{Session: session, First: 3, Count: 1})
	for _, q := range []moldcast.Seq{2, 4} {
		r := moldcast.Request{Session: session, First: q, Count: 1}
		client.ask(r)
		client.expect(r, append(moldcast.AppendHeader(nil, session, q, 1), message...))
	}
}
