package compare

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/listing"
)

// This file decides whether two recordings are the same take, for a repair, a bucket and a diff. A take lasts until
// the sender restarts; after that, the same numbers mean other messages. A wrong answer would mix two takes in one
// recording.
//
// Take numbers are local to an archive, and so are channel names and dates as session names. So only the messages decide. The
// other recording may be remote, so only samples are compared.
//
// Two takes may begin alike, and a recording may have continued in another take at each of its doubts, which are the places
// where the sender may have restarted. The messages between two doubts are called a run. The samples are the highest
// common messages of each run, and also the lowest common messages of all:
//
//	ours      [==========?=====      =========]      ? is a doubt
//	theirs        [==============================]
//	compared      ##   ##                  ####

// sampleMessages is the length of each sample.
const sampleMessages = 256

// An Agreement says how far two recordings are known to be one take. A higher value is a
// better match. Above Incomparable, it is one past their highest common message.
type Agreement moldcast.Seq

// The lowest values of an Agreement.
const (
	Different    Agreement = iota // a common message differs, or the feed
	Incomparable                  // they have no common message that can be read
)

// IsSameTake reports whether common messages show one take.
func (a Agreement) IsSameTake() bool { return a > Incomparable }

// IsBeyondBeginning reports whether common messages show one take even if the times lie on different days. The first
// LongestAlike messages cannot show that, because the sessions of two days may begin with equal messages.
func (a Agreement) IsBeyondBeginning() bool { return a > Agreement(moldcast.LongestAlike+1) }

// A Match is the result of Takes.
type Match struct {
	Agreement
	Equal, Unequal moldcast.Range // the bounds of the compared packets with each result

	equal, unequal moldcast.Set
}

// IsEqualIn reports whether a run of either recording has a compared message that is equal, and none that differs.
func (m Match) IsEqualIn(run moldcast.Range) bool {
	return m.equal.Overlaps(run) && !m.unequal.Overlaps(run)
}

// A Reader passes the packets of some sorted ranges to use. It may leave out those that it lacks, and may add their neighbours.
type Reader func(ctx context.Context, want []moldcast.Range, use func(moldcast.Piece) error) error

// Takes compares one of our recordings with one that read delivers. Only ours needs a View.
// Errors are those of read, and of our disk.
func Takes(ctx context.Context, ours, theirs *listing.Recording, read Reader) (m Match, err error) {
	if ours.Feed != theirs.Feed {
		return Match{Agreement: Different}, nil
	}
	samples := samplesOf(ours, theirs)
	if samples.Len() == 0 {
		return Match{Agreement: Incomparable}, nil
	}
	err = read(ctx, samples.Ranges(), func(p moldcast.Piece) error {
		c, err := Messages(ours.View, p.First, p.Msgs, mayReadDisk)
		if c.Different > 0 {
			m.unequal.Add(p.Range())
		} else if c.Same > 0 {
			m.equal.Add(p.Range())
		}
		return err
	})
	m.Equal = m.equal.Bounds()
	m.Unequal = m.unequal.Bounds()
	// Otherwise the Agreement stays Different. The Reader may have added neighbours of the samples, which do not raise it.
	if err == nil && m.Unequal.Empty() {
		m.Agreement = max(Incomparable, Agreement(min(m.Equal.Next, samples.Bounds().Next)))
	}
	return m, err
}

// samplesOf returns the messages to compare: the first common ones, and the last common ones of each run of either recording.
func samplesOf(x, y *listing.Recording) (samples moldcast.Set) {
	common, inY := moldcast.SetOf(x.Held), moldcast.SetOf(y.Held)
	for _, r := range inY.Missing(x.Held...) {
		common.Remove(r)
	}
	ends := []moldcast.Seq{common.Bounds().First + sampleMessages}
	for _, run := range slices.Concat(x.Runs(), y.Runs()) {
		ends = append(ends, run.Next)
	}
	for _, end := range ends {
		var last moldcast.Range
		for r := range common.Parts(moldcast.Range{First: 1, Next: end}, true) { // the common ranges below end
			last = r
		}
		last.First = last.Next - moldcast.Seq(min(last.Len(), sampleMessages))
		samples.Add(last)
	}
	return samples
}

// Window returns the last sequences below next that Agree compares.
func Window(next moldcast.Seq) moldcast.Range {
	const size = 1 << 16
	return moldcast.Range{First: max(next, size+1) - size, Next: next}
}

// WindowDecides reports whether an equal last Window shows one take, so that a caller with its hashes need not read any
// message. That is so if neither recording has a doubt, and so consists of one run.
func WindowDecides(x, y *store.View) bool {
	return x.Feed() == y.Feed() && len(x.Info().Doubts)+len(y.Info().Doubts) == 0
}

// Agree is Takes for two recordings that are open here. Reading them is cheap, so it also compares their last Window.
func Agree(ctx context.Context, x, y *store.View) (Agreement, error) {
	read := func(ctx context.Context, want []moldcast.Range, use func(moldcast.Piece) error) error {
		wider := moldcast.SetOf(want)
		wider.Add(Window(wider.Bounds().Next))
		return readBlocks(ctx, y, wider.Ranges(), use)
	}
	for {
		ofX, ofY := listing.Describe(x), listing.Describe(y)
		ofX.Held = x.Coverage() // A listing may leave out the smallest holes, and Coverage does not.
		ofY.Held = y.Coverage()
		m, err := Takes(ctx, ofX, ofY, read)
		// A damaged message leaves the coverage when it is read, so the next try compares others.
		hasFoundDamage := hasLost(x, ofX.Held) || hasLost(y, ofY.Held)
		if err != nil || !hasFoundDamage {
			return m.Agreement, err
		}
	}
}

// hasLost reports whether a View lacks messages that it held before.
func hasLost(v *store.View, before []moldcast.Range) bool {
	now := moldcast.SetOf(v.Coverage())
	return len(now.Missing(before...)) > 0
}

// readBlocks is a Reader that joins the packets of each block, because one large comparison is faster than many.
func readBlocks(ctx context.Context, v *store.View, want []moldcast.Range, use func(moldcast.Piece) error) error {
	var framed []byte
	for _, r := range want {
		for block, err := range v.Cursor(r.First).HeldBelow(ctx, r.Next) {
			if err != nil {
				return err
			}
			framed = appendFramed(framed[:0], block)
			msgs := moldcast.MessagesOf(framed, int(rangeOf(block).Len()))
			if err := use(moldcast.Piece{First: block[0].First, Msgs: msgs}); err != nil {
				return err
			}
		}
	}
	return nil
}

// Best returns the candidates that agree furthest with v, and how far that is. It leaves out those of another feed.
// One that cannot be read is Incomparable, so that it does not hide the others. The caller checks ctx.
func Best(ctx context.Context, v *store.View, candidates []*store.View) (best []*store.View, furthest Agreement) {
	for _, other := range candidates {
		// A common file proves one take, even if nothing of v can be read, not even its feed.
		if len(SharedSegments(v, other)) > 0 {
			return []*store.View{other}, Agreement(ledger.MaxSeq)
		}
		if v.Feed() != other.Feed() {
			continue
		}
		agreement, err := Agree(ctx, v, other)
		if err != nil {
			agreement = Incomparable
		}
		if agreement > furthest {
			best = nil
			furthest = agreement
		}
		if agreement == furthest {
			best = append(best, other)
		}
	}
	return best, furthest
}
