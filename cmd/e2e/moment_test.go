package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
)

// A shownMoment is a part of the result of `show --at --json`.
type shownMoment struct {
	Recording       string
	Stored, Missing uint64
	Events          []struct{ Kind string }
	Books           *struct{ Before, At, After shownBook }
	Messages        []struct {
		Seq  uint64
		Time time.Time
		Text string
		Book *shownBook
	}
	Prices []struct {
		Bid, Ask, Trades struct{ Low, High, Last float64 }
	}
	Notes    []string
	Commands struct{ Pcap, Replay string }
}

func momentOf(t *testing.T, dir string, at time.Time, args ...string) shownMoment {
	t.Helper()
	args = append([]string{"show", "latest", "--json", "--at", at.Format(time.RFC3339Nano)}, args...)
	return Decoded[shownMoment](t, Run(t, dir, 0, args...))
}

// arrivedBefore returns the market after the events that have arrived before a time.
func arrivedBefore(events []flowtest.Event, end time.Time) *flowtest.Market {
	isLater := func(e flowtest.Event) bool { return !e.Time.Add(wireLatency).Before(end) }
	return flowtest.MarketOf(slices.DeleteFunc(slices.Clone(events), isLater))
}

func (b shownBook) wantTopLevels(t *testing.T, m *flowtest.Market, what string) {
	t.Helper()
	top := func(levels []flowtest.Level) []flowtest.Level { return levels[:min(len(levels), 3)] }
	bids, asks := top(m.Levels(b.Symbol, 'B')), top(m.Levels(b.Symbol, 'S'))
	if !slices.Equal(b.Bids, bids) || !slices.Equal(b.Asks, asks) {
		t.Errorf("%s, %s has\n%v %v, want\n%v %v", what, b.Symbol, b.Bids, b.Asks, bids, asks)
	}
}

func TestMomentHasTheBooksThatHadArrived(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		dir := importDatagrams(t, day)
		random := envtest.Rand(61, 1)
		for range envtest.Size(40, 6) {
			// The moment is the arrival of an event, or just before it.
			at := events[100+random.IntN(len(events)-100)].Time.Add(wireLatency - time.Duration(random.IntN(2)))
			around := time.Microsecond << random.IntN(23)
			symbol := flowtest.Symbols[random.IntN(len(flowtest.Symbols))]
			m := momentOf(t, dir, at, "--around", around.String(), "--symbol", strings.ToLower(symbol))
			m.Books.Before.wantTopLevels(t, arrivedBefore(events, at.Add(-around)), "before")
			m.Books.At.wantTopLevels(t, arrivedBefore(events, at.Add(1)), "at the moment")
			m.Books.After.wantTopLevels(t, arrivedBefore(events, at.Add(around)), "after")

			// However short the period is, the list ends with the book of the moment.
			if len(m.Messages) == 0 {
				t.Fatalf("%v around %v: no message of %s", around, at, symbol)
			}
			m.Messages[len(m.Messages)-1].Book.wantTopLevels(t, arrivedBefore(events, at.Add(1)), "after the last message")
			for i, message := range m.Messages {
				endsPacket := i+1 == len(m.Messages) || m.Messages[i+1].Time.After(message.Time)
				if endsPacket {
					message.Book.wantTopLevels(t, arrivedBefore(events, message.Time.Add(1)), message.Text)
				}
			}
		}
	})
}

func TestMomentKeepsTheExtremePricesInFewPoints(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		dir, market := importDatagrams(t, day), flowtest.MarketOf(nil)
		var want [2]float64 // the highest bid and trade
		for _, e := range events {
			market.Apply(e)
			want[0] = max(want[0], append(market.Levels("ZAA", 'B'), flowtest.Level{})[0].Price)
		}
		for _, trade := range market.Trades {
			if trade.Symbol == "ZAA" {
				want[1] = max(want[1], trade.Price)
			}
		}
		for _, around := range []time.Duration{day[len(day)-1].Time.Sub(day[0].Time), 24 * time.Hour} {
			var got [2]float64
			prices := momentOf(t, dir, day[len(day)/2].Time, "--around", around.String(), "--symbol", "ZAA").Prices
			for _, p := range prices {
				got = [2]float64{max(got[0], p.Bid.High), max(got[1], p.Trades.High)}
			}
			if got != want || len(prices) > 501 {
				t.Errorf("%v: %d points reach %v, want %v", around, len(prices), got, want)
			}
		}
	})
}

func TestMomentOfASequenceNumberEndsWithThatMessage(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, _ []flowtest.Event, day []flowtest.Datagram) {
		dir := importDatagrams(t, day)
		show := func(seq uint64, args ...string) shownMoment {
			return Decoded[shownMoment](t, Run(t, dir, 0, append([]string{"show", "latest", "--json", "--at", fmt.Sprint(seq)}, args...)...))
		}
		for _, want := range momentOf(t, dir, day[1000].Time, "--symbol", "ZAA").Messages {
			withBook := show(want.Seq, "--symbol", "ZAA")
			for _, m := range []shownMoment{withBook, show(want.Seq)} {
				if got := m.Messages[len(m.Messages)-1].Seq; got != want.Seq {
					t.Errorf("the list of message %d ends with %d", want.Seq, got)
				}
			}
			if got := withBook.Books.At; !slices.Equal(got.Bids, want.Book.Bids) || !slices.Equal(got.Asks, want.Book.Asks) {
				t.Errorf("message %d has the book %v, want %v", want.Seq, got, want.Book)
			}
		}
		Run(t, dir, 1, "show", "latest", "--at", "999999999")
		Run(t, dir, 2, "show", "latest", "--at", "0930")
	})
}

func TestMomentShowsAHoleAndItsCommandsWork(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, _ []flowtest.Event, day []flowtest.Datagram) {
		const cut = 1000
		lost := day[cut+20].First - day[cut].First
		dir := t.TempDir()
		writeDatagrams(t, filepath.Join(dir, "day.pcap"), slices.Concat(day[:cut], day[cut+20:]))
		Run(t, dir, 0, "import", "day.pcap")

		at := day[cut+10].Time
		m := momentOf(t, dir, at, "--around", "2s", "--symbol", "ZAA")
		statuses := []string{m.Books.Before.Status, m.Books.At.Status, m.Books.After.Status}
		if m.Missing != lost || len(m.Events) != 1 || m.Events[0].Kind != "hole" || statuses[0] == "degraded" || statuses[1] != "degraded" {
			t.Errorf("%d messages are lost, but the moment has %d, %v and books that are %v", lost, m.Missing, m.Events, statuses)
		}
		exported := Decoded[struct{ Messages uint64 }](t, Run(t, dir, 0, append(strings.Fields(m.Commands.Pcap)[1:], "--json")...))
		if exported.Messages != m.Stored {
			t.Errorf("%s has written %d of %d messages", m.Commands.Pcap, exported.Messages, m.Stored)
		}

		// A period within the hole has no message, but it must not look quiet.
		within := momentOf(t, dir, at, "--around", "1ms", "--symbol", "ZAA")
		if within.Missing == 0 || within.Books.Before.Status != "degraded" {
			t.Errorf("within the hole: %d missing, and the book is %s", within.Missing, within.Books.Before.Status)
		}

		// Without a symbol, the list has the last messages before the hole.
		listed := momentOf(t, dir, at).Messages
		if len(listed) != 6 || listed[5].Seq != day[cut].First-1 {
			t.Errorf("the hole begins at %d, but the list is %+v", day[cut].First, listed)
		}

		text := Run(t, dir, 0, "show", "latest", "--at", at.Format(time.RFC3339Nano), "--symbol", "ZAA")
		for _, want := range []string{"by arrival time", fmt.Sprintf("messages %d..", day[cut].First), "DEGRADED", "replay: moldtape replay"} {
			if !strings.Contains(text, want) {
				t.Errorf("%q is not in\n%s", want, text)
			}
		}
		if lines := strings.Count(text, "\n"); lines > 40 {
			t.Errorf("%d lines are more than a screen:\n%s", lines, text)
		}
	})
}

func TestMomentsOfTheCorpus(t *testing.T) {
	t.Parallel()
	corpus := envtest.Corpus(t)
	for file, c := range map[string]struct{ args, want string }{
		"nasdaq-totalview-2016/nasdaq.pcap":   {"--at 20:50:45.0586", `(?s)clock offset .*\nA +\d+ .*\n484312\d+ +20:50:45.058600 +A .* order_delete .*order=436926780\n`},
		"iex-tops-2017/TOPS16.pcap.gz":        {"--at 14:37:33.123 --symbol AAPL", `(?s)book of AAPL.*\n46719 [^\n]*symbol=AAPL[^\n]*\n\n`},
		"../feeds/real/cboe-bzx.pcap.zst":     {"--at 19:21:00 --symbol AFL", `(?s)100 +63.8900 +63.9800 +100 .*DEGRADED.* 19:20:59.273723 +0x29 delete_order`},
		"../feeds/real/nyse-arca-ab.pcap.zst": {"--at 13:29:52 --around 10s", `\nB +5,000 +4,980 +0 `},
		"../feeds/real/cme-ab.pcap.zst":       {"--at 21:53:00 --around 10m --schema " + corpus + "/../schemas/cme-mdp3-v1.8.xml", `(?s)\nB +5,000 [^\n]* 17(\.\d)?µs, .*SecurityID=`},
	} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			Run(t, dir, 0, "import", filepath.Join(corpus, file))
			out := Run(t, dir, 0, append([]string{"show", "latest", "--tz", "UTC"}, strings.Fields(c.args)...)...)
			if !regexp.MustCompile(c.want).MatchString(out) {
				t.Errorf("want %s in\n%s", c.want, out)
			}
		})
	}
}

func TestMomentShowsJustTheLateSeconds(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	out := Run(t, importLateLine(t), 0, "show", "latest", "--at", "04:30:01", "--around", "5s", "--tz", "America/New_York")
	var late []string
	for _, row := range regexp.MustCompile(`(?m)^(\d\d:\d\d:\d\d) +100 +0 +0 +4.98ms, 4.98ms +100 +100 +0 +0s, 0s$`).FindAllStringSubmatch(out, -1) {
		late = append(late, row[1])
	}
	onTime := regexp.MustCompile(`(?m)^\d\d:\d\d:\d\d +100 +100 +0 +0s, 0s +100 +0 +0 +20µs, 20µs$`).FindAllString(out, -1)
	isNamed := strings.Count(out, " is late ") == 1 && strings.Contains(out, "line A is late from 04:30:00 to 04:30:03")
	if !slices.Equal(late, []string{"04:30:00", "04:30:01", "04:30:02"}) || len(onTime) != 7 || !isNamed {
		t.Error(out)
	}
}

// Line A has lost a packet, and line B delivers it 3 s later. Meanwhile a handler could not go on.
func TestMomentWaitsForASlowLine(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		const lag, lostEvent = 3 * time.Second, 1000
		lost := day[len(day)-len(events)+lostEvent]
		var frames []timedFrame
		for _, d := range day {
			frames = append(frames, timedFrame{d.Time.Add(lag), "239.1.1.2:30001", d.Payload})
			if d.First != lost.First {
				frames = append(frames, timedFrame{d.Time.Add(wireLatency), "239.1.1.1:30001", d.Payload})
			}
		}
		dir := importFrames(t, frames)
		at := lost.Time.Add(2 * time.Second)
		m := momentOf(t, dir, at, "--around", "1500ms", "--symbol", "ZAA")
		m.Books.At.wantTopLevels(t, flowtest.MarketOf(events[:lostEvent]), "while the gap is open")
		m.Books.After.wantTopLevels(t, arrivedBefore(events, at.Add(1500*time.Millisecond)), "after the gap")
		if notes := strings.Join(m.Notes, "; "); !strings.Contains(notes, fmt.Sprintf("message %d was due, but had not arrived", lost.First)) {
			t.Errorf("the notes do not name message %d: %s", lost.First, notes)
		}
		out := Run(t, dir, 0, "book", "latest", "--json", "--symbol", "ZAA", "--depth", "0", "--clock", "arrival", "--at", at.Format(time.RFC3339Nano))
		Decoded[shownBook](t, out).wantLevels(t, flowtest.MarketOf(events[:lostEvent]))
	})
}

func TestMomentInAHoleAtTheEnd(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	day := flowtest.Encode(flowtest.Venues["ITCH"](), generatedFlow()[:600])
	last := day[len(day)-1]
	heartbeat := slices.Concat(last.Payload[:18], []byte{0, 0}) // It has the header of the last packet, without its messages.
	stored := day[:300]
	dir := importDatagrams(t, append(slices.Clone(stored), flowtest.Datagram{Time: last.Time, Payload: heartbeat}))
	for _, at := range []time.Time{day[300].Time, day[500].Time} {
		m := momentOf(t, dir, at, "--symbol", "ZAA")
		if m.Missing != last.First-day[300].First || len(m.Events) != 1 || m.Books.After.Status != "degraded" {
			t.Errorf("at %v: %d missing, %v, and the book is %s", at, m.Missing, m.Events, m.Books.After.Status)
		}
	}
}
