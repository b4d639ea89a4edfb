package repair

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

const dayLength = 40 // messages

// A quietDay is a feed that is so quiet that each loss is a skip. If restart is not 0, the sender
// restarts after that message, and then sends the whole day with other bytes.
type quietDay struct {
	t       *testing.T
	random  *rand.Rand
	archive *store.Archive
	name    string
	restart moldcast.Seq
}

func textOf(take int) func(moldcast.Seq) string {
	return func(q moldcast.Seq) string { return fmt.Sprint(take, " ", q) }
}

// site records the messages for which takeOf returns a take, as a capture would.
func (d *quietDay) site(name string, takeOf func(moldcast.Seq) int) *store.Recording {
	session, _ := moldcast.ParseSession("S")
	w, err := d.archive.Record(store.Ref{Channel: d.name + name, Session: session, Take: 1})
	if err != nil {
		d.t.Fatal(err)
	}
	var last moldcast.Seq
	for q := moldcast.Seq(1); q <= dayLength; q++ {
		take := takeOf(q)
		if take == 0 {
			continue
		}
		if last != 0 && q > last+1 {
			w.AddDoubt(moldcast.Doubt{Reason: moldcast.Skipped, Range: moldcast.Range{First: last, Next: q + 1}})
		}
		at := moldcast.Stamp(take*dayLength+int(q)) * 10 * second
		if _, err := w.Append(moldcast.Piece{First: q, Msgs: framed(q, 1, textOf(take)), Time: at, Arrival: at}); err != nil {
			d.t.Fatal(err)
		}
		last = q
	}
	return w
}

func (d *quietDay) repair(w *store.Recording, sources ...source) {
	_, _ = fillFrom(d.t.Context(), w, sources, slog.New(slog.DiscardHandler)) // The verdict shows what has failed.
}

func (d *quietDay) archiveOf(w *store.Recording) source {
	return &archiveSource{d.archive.Dir(), listing.Describe(w.View())}
}

// serverOf answers like a moldtape node, and loses some answers.
func (d *quietDay) serverOf(w *store.Recording) source {
	losses := rand.New(rand.NewPCG(d.random.Uint64(), 0))
	return answerInBubble(d.t, func(r moldcast.Request) [][]byte {
		count := min(int(w.View().UpToDiscontinuity(r.Range()).Len()), 5)
		msgs, n, _ := w.View().Append(nil, r.First, count, 1000, true)
		if n == 0 || losses.IntN(8) == 0 {
			return nil
		}
		return [][]byte{append(moldcast.AppendHeader(nil, r.Session, r.First, uint16(n)), msgs...)}
	})
}

// venue holds a part of each take. It changes to the second one, or falls silent, after some answers.
func (d *quietDay) venue() source {
	oldest := moldcast.Seq(1 + d.random.IntN(dayLength)/(1+d.random.IntN(9)))
	firstAnswers, allAnswers := d.random.IntN(20), d.random.IntN(100)
	return answerInBubble(d.t, func(r moldcast.Request) [][]byte {
		firstAnswers--
		allAnswers--
		take, held := 2, moldcast.Range{First: oldest, Next: dayLength + 1}
		if firstAnswers > 0 {
			take, held = 1, moldcast.Range{First: 1, Next: d.restart + 1}
		}
		if !held.Contains(r.First) || allAnswers < 0 {
			return nil
		}
		return [][]byte{packet(r.Session, r.First, min(int(r.Range().Intersect(held).Len()), 5), textOf(take))}
	})
}

// wantMixDoubted checks that an open discontinuity covers each boundary between two takes.
func (d *quietDay) wantMixDoubted(w *store.Recording) {
	var lastTake byte
	var last moldcast.Seq
	c := w.View().Cursor(1)
	for p, err := c.NextHeld(); err != io.EOF; p, err = c.NextHeld() {
		if err != nil {
			d.t.Fatal(err)
		}
		for q := p.First; p.Msgs.Len() > 0; q++ {
			take := p.Msgs.Next()[0]
			if pair := (moldcast.Range{First: last, Next: q + 1}); last != 0 && take != lastTake && w.View().UpToDiscontinuity(pair) == pair {
				d.t.Fatalf("%v: the takes change between %d and %d without a doubt: %+v", w.Ref(), last, q, w.View().Info())
			}
			lastTake, last = take, q
		}
	}
}

func eachQuietDay(t *testing.T, days int, play func(*quietDay)) {
	for i := range days {
		synctest.Test(t, func(t *testing.T) {
			a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
			if err != nil {
				t.Fatal(err)
			}
			defer a.Close()
			play(&quietDay{t: t, random: envtest.Rand(1, uint64(i)), archive: a, name: fmt.Sprint("day", i)})
		})
	}
}

func TestTwoSitesThatMissDifferentMessagesProveEachOther(t *testing.T) {
	t.Parallel()
	eachQuietDay(t, envtest.Size(200, 10), func(d *quietDay) {
		missedBy := map[moldcast.Seq]int{}
		for q := moldcast.Seq(2); q < dayLength; q++ {
			missedBy[q] = d.random.IntN(4)
		}
		without := func(site int) func(moldcast.Seq) int {
			return func(q moldcast.Seq) int {
				if missedBy[q] == site {
					return 0
				}
				return 1
			}
		}
		a, b := d.site("a", without(1)), d.site("b", without(2))
		d.repair(a, d.archiveOf(b))
		d.repair(b, d.archiveOf(a))
		for _, w := range []*store.Recording{a, b} {
			if info := w.View().Info(); info.Verdict != store.Intact || info.Messages != dayLength {
				t.Errorf("%v: %+v", w.Ref(), info)
			}
		}
	})
}

func TestNoSeriesOfRepairsHidesARestart(t *testing.T) {
	t.Parallel()
	eachQuietDay(t, envtest.Size(300, 20), func(d *quietDay) {
		d.restart = moldcast.Seq(5 + d.random.IntN(20))
		var sites []*store.Recording
		for i := range 3 {
			cutAfter := d.restart - moldcast.Seq(d.random.IntN(4))
			backAt := cutAfter + moldcast.Seq(2+d.random.IntN(6))
			sites = append(sites, d.site(fmt.Sprint("site", i), func(q moldcast.Seq) int {
				switch {
				case q == cutAfter || q < cutAfter && d.random.IntN(8) > 0:
					return 1
				case q == backAt || q > backAt && d.random.IntN(8) > 0:
					return 2
				}
				return 0
			}))
		}
		if d.meet(sites) {
			return
		}
		for range 8 {
			w := sites[d.random.IntN(3)]
			var sources []source
			for range 1 + d.random.IntN(2) {
				other := sites[d.random.IntN(3)] // The recording itself stands for a backup.
				switch kind := d.random.IntN(3); {
				case kind == 0 || other == w:
					sources = append(sources, d.archiveOf(other))
				case kind == 1:
					sources = append(sources, d.serverOf(other))
				default:
					sources = append(sources, d.venue())
				}
			}
			d.repair(w, sources...)
			d.wantMixDoubted(w)
		}
	})
}

// meet reports whether one site returns with exactly the number after which another was cut off.
// No received packet shows such a restart.
func (d *quietDay) meet(sites []*store.Recording) bool {
	for _, a := range sites {
		for _, b := range sites {
			for _, doubt := range a.View().Info().Doubts {
				if doubt.Reason != moldcast.Skipped {
					continue
				}
				lower, upper := pieceAt(a.View(), doubt.Range.First), pieceAt(b.View(), doubt.Range.First+1)
				if upper.Time != 0 && lower.Msgs.Next()[0] < upper.Msgs.Next()[0] {
					return true
				}
			}
		}
	}
	return false
}

// A night lies between two messages of a session, and both sites suspect a restart there.
func TestTwoSitesBridgeANightOnlyWithAnUnbrokenStep(t *testing.T) {
	t.Parallel()
	const lower, upper = 2 * moldcast.LongestAlike, 2*moldcast.LongestAlike + 1
	const hour = 3600 * second
	const evening, morning = 16 * hour, 33 * hour
	primary, standby := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	type site struct {
		lacks       moldcast.Seq
		heartbeats  []moldcast.Stamp
		announces   moldcast.Seq // in its heartbeats; 0 means upper
		sender      netip.Addr
		hasGoneBack bool
		reason      moldcast.DoubtReason // "" means Skipped
	}
	early, late, allNight := []moldcast.Stamp{17 * hour}, []moldcast.Stamp{25 * hour}, []moldcast.Stamp{17 * hour, 25 * hour}
	for name, c := range map[string]struct {
		ours, theirs site
		isProved     bool
	}{
		"each has one side":        {site{lacks: upper, heartbeats: early}, site{lacks: lower, heartbeats: late}, true},
		"they have the later part": {site{heartbeats: early}, site{lacks: lower, heartbeats: late}, true},
		"nobody has listened":      {site{lacks: upper, heartbeats: early}, site{lacks: lower}, false},
		"other numbers":            {site{lacks: upper, heartbeats: early}, site{lacks: lower, heartbeats: late, announces: lower}, false},
		"both have lost a message": {site{lacks: upper, heartbeats: early}, site{lacks: upper, heartbeats: late}, false},
		"a copy of our doubt":      {site{heartbeats: allNight}, site{heartbeats: allNight}, false},
		"a sender has gone back":   {site{lacks: upper, heartbeats: early}, site{lacks: lower, heartbeats: late, hasGoneBack: true}, false},
		"their message was late":   {site{lacks: upper, heartbeats: early}, site{lacks: lower, heartbeats: late, reason: moldcast.Late}, false},
		"another address":          {site{lacks: upper, heartbeats: early}, site{lacks: lower, heartbeats: late, sender: standby}, false},
	} {
		eachQuietDay(t, 1, func(d *quietDay) {
			record := func(channel string, s site) *store.Recording {
				session, _ := moldcast.ParseSession("S")
				w, err := d.archive.RecordNew(channel, session)
				if err != nil {
					t.Fatal(err)
				}
				w.AddSender(cmp.Or(s.sender, primary))
				doubted := moldcast.Range{First: lower, Next: upper + 1}
				if s.lacks != 0 {
					doubted = doubted.Span(moldcast.Only(s.lacks).Widen())
				}
				w.AddDoubt(moldcast.Doubt{Reason: cmp.Or(s.reason, moldcast.Skipped), Range: doubted})
				for q := moldcast.Seq(1); q <= upper+5; q++ {
					at := evening + moldcast.Stamp(q)*second
					if q >= upper {
						at += morning - evening
					}
					if q == s.lacks {
						continue
					}
					if _, err := w.Append(moldcast.Piece{First: q, Msgs: framed(q, 1, textOf(1)), Time: at, Arrival: at}); err != nil {
						t.Fatal(err)
					}
				}
				for _, at := range s.heartbeats {
					w.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: cmp.Or(s.announces, upper), Stamp: at})
				}
				if s.hasGoneBack {
					w.AddSeqRegression(moldcast.SeqRegression{Addr: primary, Head: lower})
				}
				return w
			}
			ours, theirs := record("ours", c.ours), record("theirs", c.theirs)
			if err := d.archive.Flush(d.t.Context()); err != nil {
				t.Fatal(err)
			}
			for range 2 { // The second repair must not take the copied messages for our own.
				result, err := fillFrom(d.t.Context(), ours, []source{d.archiveOf(theirs)}, slog.New(slog.DiscardHandler))
				if err := errors.Join(append(result.failures, err)...); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
			if doubts := ours.View().Info().Doubts; (len(doubts) == 0) != c.isProved {
				t.Errorf("%s: the doubts are %v", name, doubts)
			}
		})
	}
}

// The venue restarts after five messages, and begins with the same ones. The second site has missed that short take.
func TestAShortTakeIsNoCopyOfTheNextOneIfASiteHasReceivedBoth(t *testing.T) {
	t.Parallel()
	const noon = 12 * 3600 * second
	session, _ := moldcast.ParseSession("S")
	record := func(a *store.Archive, count int, at moldcast.Stamp) {
		w, err := a.RecordNew("test", session)
		if err != nil {
			t.Fatal(err)
		}
		_, err = w.Append(moldcast.Piece{First: 1, Msgs: framed(1, count, textOf(1)), Time: at, Arrival: at})
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
	}
	var sites []*store.Archive
	for i := range 2 {
		a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		if i == 0 {
			record(a, 5, noon)
		}
		record(a, dayLength, noon+10*second)
		sites = append(sites, a)
	}
	for i := range 4 {
		ours, theirs := sites[i%2], sites[1-i%2]
		s := NewSync(ours, "test", slog.New(slog.DiscardHandler))
		err := s.Channel(t.Context(), ArchiveSite(theirs, "other"), store.Calendars{}, "test", store.Times{From: second, To: 2 * noon})
		var messages uint64
		for _, v := range ours.Resident().Views() {
			messages += v.Info().Messages
		}
		if err != nil || messages != 5+dayLength || len(s.Redundant) > 0 {
			t.Fatalf("repair %d leaves %d messages, retires %v, and returns %v", i, messages, s.Redundant, err)
		}
	}
}

// The venue sends heartbeats all night, and begins each day with the same messages. The lines of the other site lag, so
// its Monday ends after our Tuesday has begun.
func TestYesterdayIsNoPartnerOfADayThatBeginsAlike(t *testing.T) {
	t.Parallel()
	const monday, tuesday = 12 * 3600 * second, 36 * 3600 * second
	const alike = 5
	session, _ := moldcast.ParseSession("S")
	var sites []*store.Archive
	for _, lag := range []moldcast.Stamp{0, 3 * second} {
		a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		for _, day := range []struct {
			start moldcast.Stamp
			count int
		}{{monday + lag, dayLength}, {tuesday + lag, alike}} {
			w, err := a.RecordNew("test", session)
			if err != nil {
				t.Fatal(err)
			}
			_, err = w.Append(moldcast.Piece{First: 1, Msgs: framed(1, day.count, textOf(1)), Time: day.start, Arrival: day.start})
			if day.count == dayLength {
				w.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: dayLength + 1, Stamp: tuesday + lag - second})
			}
			if err := errors.Join(err, w.Close()); err != nil {
				t.Fatal(err)
			}
		}
		sites = append(sites, a)
	}
	for i := range 4 {
		ours, theirs := sites[i%2], sites[1-i%2]
		s := NewSync(ours, "test", slog.New(slog.DiscardHandler))
		err := s.Channel(t.Context(), ArchiveSite(theirs, "other"), store.Calendars{}, "test", store.Times{From: second, To: 2 * tuesday})
		var messages uint64
		for _, v := range ours.Resident().Views() {
			messages += v.Info().Messages
		}
		if err != nil || messages != dayLength+alike || len(s.Redundant) > 0 {
			t.Fatalf("repair %d leaves %d messages, retires %v, and returns %v", i, messages, s.Redundant, err)
		}
	}
}

// appendRange stores the messages of a range, one each second from the time at.
func appendRange(t *testing.T, w *store.Recording, r moldcast.Range, take int, at moldcast.Stamp) {
	for q := r.First; q < r.Next; q++ {
		sent := at + moldcast.Stamp(q-r.First)*second
		if _, err := w.Append(moldcast.Piece{First: q, Msgs: framed(q, 1, textOf(take)), Time: sent, Arrival: sent}); err != nil {
			t.Fatal(err)
		}
	}
}

// newSite returns an archive with one recording for each function, which writes it.
func newSite(t *testing.T, takes ...func(*store.Recording)) *store.Archive {
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	session, _ := moldcast.ParseSession("S")
	for _, write := range takes {
		w, err := a.RecordNew("test", session)
		if err != nil {
			t.Fatal(err)
		}
		w.SetLines([]string{"239.0.0.1:26400"})
		write(w)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return a
}

// syncFrom repairs ours from theirs. It describes the recordings of ours that then count, in the order of their first packets.
func syncFrom(t *testing.T, ours, theirs *store.Archive) (string, error) {
	always := store.Times{From: second, To: 72 * 3600 * second}
	s := NewSync(ours, "test", slog.New(slog.DiscardHandler))
	syncErr := s.Channel(t.Context(), ArchiveSite(theirs, "other"), store.Calendars{}, "test", always)
	list, err := listing.Offered(t.Context(), ours, listing.Query{Times: always})
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, r := range list {
		all = append(all, fmt.Sprint(r.Held, r.Doubts))
	}
	return strings.Join(all, ", "), syncErr
}

// The other site has the Monday of a week, and stops at night. We start at night, and have Tuesday.
func TestAnUnbrokenNightJoinsTwoRecordingsWithoutACommonMessage(t *testing.T) {
	t.Parallel()
	const hour = 3600 * second
	for name, c := range map[string]struct {
		theirLast  moldcast.ControlPacket
		ourFirstAt moldcast.Stamp
		ourSender  string
		isJoined   bool
	}{
		"both have heartbeats":  {moldcast.ControlPacket{Kind: moldcast.Heartbeat, Stamp: 25 * hour}, 25 * hour, "10.0.0.1", true},
		"a short outage":        {moldcast.ControlPacket{Kind: moldcast.Heartbeat, Stamp: 22 * hour}, 25 * hour, "10.0.0.1", true},
		"a silence of 12 hours": {moldcast.ControlPacket{Kind: moldcast.Heartbeat, Stamp: 17 * hour}, 30 * hour, "10.0.0.1", false},
		"Monday has ended":      {moldcast.ControlPacket{Kind: moldcast.End, Stamp: 25 * hour}, 25 * hour, "10.0.0.1", false},
		"another address":       {moldcast.ControlPacket{Kind: moldcast.Heartbeat, Stamp: 22 * hour}, 25 * hour, "10.0.0.2", false},
	} {
		theirs := newSite(t, func(w *store.Recording) {
			w.AddSender(netip.MustParseAddr("10.0.0.1"))
			appendRange(t, w, moldcast.Range{First: 1, Next: 41}, 1, 16*hour)
			c.theirLast.Next = 41
			w.AddControl(c.theirLast)
		})
		ours := newSite(t, func(w *store.Recording) {
			w.AddSender(netip.MustParseAddr(c.ourSender))
			w.Start(1)
			w.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: 41, Stamp: c.ourFirstAt})
			appendRange(t, w, moldcast.Range{First: 41, Next: 81}, 1, 33*hour)
		})
		got, err := syncFrom(t, ours, theirs)
		if isJoined := strings.Contains(got, "[1..80] []"); isJoined != c.isJoined {
			t.Errorf("%s: we have %s, and the error is %v", name, got, err)
		}
	}
}

// The first take ends after 3 messages. The other site has missed the reset, and has continued with message 4 of the second take.
func TestAMixWithoutADoubtIsNotCopied(t *testing.T) {
	t.Parallel()
	const noon = 12 * 3600 * second
	earlier := func(w *store.Recording) { appendRange(t, w, moldcast.Range{First: 1, Next: 4}, 1, noon) }
	later := func(w *store.Recording) { appendRange(t, w, moldcast.Range{First: 1, Next: 41}, 2, noon+10*second) }
	healthy := newSite(t, earlier, later)
	mixed := newSite(t, func(w *store.Recording) {
		earlier(w)
		appendRange(t, w, moldcast.Range{First: 4, Next: 41}, 2, noon+13*second)
	})
	const want = "[1..3] [], [1..40] []"
	for i, sites := range [][2]*store.Archive{{healthy, mixed}, {mixed, healthy}, {healthy, mixed}} {
		if got, err := syncFrom(t, sites[0], sites[1]); got != want || err != nil {
			t.Errorf("repair %d leaves %s, and returns %v", i, got, err)
		}
	}
}

// One of our lines has missed a reset after message 1, and has continued the old take. The other site lacks message 1 of both takes.
func TestAMixIsCutWhereItBecomesEqualToOneOfOurTakes(t *testing.T) {
	t.Parallel()
	const noon = 12 * 3600 * second
	mix := func(w *store.Recording) {
		appendRange(t, w, moldcast.Only(1), 1, noon)
		appendRange(t, w, moldcast.Range{First: 2, Next: 6}, 2, noon+second)
	}
	ours := newSite(t, mix, func(w *store.Recording) {
		appendRange(t, w, moldcast.Only(1), 2, noon+second/2)
		appendRange(t, w, moldcast.Range{First: 2, Next: 41}, 2, noon+second)
	})
	theirs := newSite(t, func(w *store.Recording) { appendRange(t, w, moldcast.Range{First: 2, Next: 41}, 2, noon+second) })
	for i := range 2 {
		if got, err := syncFrom(t, ours, theirs); got != "[1..1] [], [1..40] []" || err != nil {
			t.Errorf("repair %d leaves %s, and returns %v", i, got, err)
		}
	}
	if all := ours.Resident().Views(); len(all) != 3 {
		t.Errorf("the split has left %d recordings, want the mix and two takes", len(all))
	}
}

// The losses may lie on different dates, so one of them cannot stand for the others.
func TestEachKeptEndOfTheOtherSiteIsCopiedOnce(t *testing.T) {
	t.Parallel()
	const hour = 3600 * second
	theirs := newSite(t, func(w *store.Recording) { appendRange(t, w, moldcast.Range{First: 1, Next: 11}, 1, 16*hour) })
	list, err := listing.All(t.Context(), theirs, listing.Query{From: second, To: 48 * hour})
	if err != nil {
		t.Fatal(err)
	}
	split := &channelSync{Sync: NewSync(theirs, "test", slog.New(slog.DiscardHandler)), pairing: new(pairing)}
	for next, at := range map[moldcast.Seq]moldcast.Stamp{21: 22 * hour, 31: 23 * hour, 41: 25 * hour} {
		end := lostEnd{next: next, From: at, To: at}
		if err := split.create(split.self(), end.asRecording(list[0])); err != nil {
			t.Fatal(err)
		}
	}
	ours := newSite(t)
	for range 2 {
		const oneTakeAndThreeLosses = "[1..10] [], [] [], [] [], [] []"
		if got, err := syncFrom(t, ours, theirs); got != oneTakeAndThreeLosses || err != nil {
			t.Fatalf("we have %s, and the error is %v", got, err)
		}
	}
}
