package books_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
)

// A night is a session with messages at equal steps.
type night struct {
	start time.Time
	step  time.Duration
}

const nightMessages = 400

func (n night) timeOf(i int) moldcast.Stamp {
	return moldcast.StampOf(n.start.Add(time.Duration(i) * n.step))
}

func (n night) day(t *testing.T) *day {
	d := newDay(t, nightMessages)
	for i, m := range d.messages {
		local := n.timeOf(i).Time().In(fields.NewYork())
		_, offset := local.Zone()
		fields.PutITCHTime(m, (time.Duration(local.UnixNano())+time.Duration(offset)*time.Second)%(24*time.Hour))
	}
	return d
}

func (n night) check(t *testing.T, rec *books.Recording) {
	t.Helper()
	rec.Interval = 50
	if first, last := rec.Span(); first != n.timeOf(0) || last != n.timeOf(nightMessages-1) {
		t.Fatalf("%v: the span is from %v to %v", n, first.Time(), last.Time())
	}
	for i := nightMessages - 1; i > 0; i -= 23 { // The first look stores the checkpoints for the others.
		looks, err := rec.Overview(t.Context(), n.timeOf(i))
		check(t, err)
		var last moldcast.Seq
		for _, l := range looks {
			last = max(last, l.Seq)
			if l.Status != book.OK || moldcast.StampOf(*l.Time) != n.timeOf(int(l.Seq)-1) {
				t.Fatalf("%v: %+v", n, l)
			}
		}
		if int(last) != i+1 {
			t.Fatalf("%v: the look at message %d ends with %d", n, i+1, last)
		}
	}
}

// The clocks change on March 8 and November 1.
func nights() (all []night) {
	for _, date := range []string{"2026-01-01", "2026-03-08", "2026-03-09", "2026-11-01", "2026-11-02"} {
		midnight, _ := time.ParseInLocation(time.DateOnly, date, fields.NewYork())
		all = append(all,
			night{midnight.Add(-10 * time.Second), 40 * time.Millisecond},
			night{midnight.Add(-time.Nanosecond), time.Minute},
			night{midnight, time.Second},
			night{midnight.Add(-20 * time.Hour), 10 * time.Minute})
	}
	return all
}

func TestTimesContinueOverMidnight(t *testing.T) {
	envtest.LongOnly(t)
	for _, n := range nights() {
		for _, delay := range []moldcast.Stamp{-37e9, 37e9} {
			d := n.day(t)
			for i, m := range d.messages {
				at := n.timeOf(i) + delay
				_, err := d.writer.Append(moldcast.Piece{First: moldcast.Seq(i + 1), Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, m), 1), Time: at, Arrival: at})
				check(t, err)
			}
			check(t, d.archive.Flush(t.Context()))
			n.check(t, d.open())
		}
	}
}

func TestImportedTimesContinueOverMidnight(t *testing.T) {
	for _, n := range nights()[:envtest.Size(20, 2)] {
		d := n.day(t)
		var content []byte
		for _, m := range d.messages {
			content = moldcast.AppendMessage(content, m)
		}
		file := filepath.Join(t.TempDir(), n.start.Format(time.DateOnly)+".itch")
		check(t, os.WriteFile(file, content, 0o644))
		v := importFile(t, file)
		c := v.Cursor(0)
		for i := range nightMessages {
			if p, err := c.Next(); err != nil || p.Time != n.timeOf(i) {
				t.Fatalf("%v: packet %d has the time %v: %v", n, i+1, p.Time.Time(), err)
			}
		}
		n.check(t, d.openView(v))
	}
}

func (d *day) bestPrices(q moldcast.Seq) (text string) {
	looks, err := d.open().Overview(d.t.Context(), timeOf(q))
	check(d.t, err)
	for _, l := range looks {
		text += fmt.Sprintln(l.Symbol, l.Seq, l.Status, l.Bids, l.Asks)
	}
	return text
}

// One time is wrong by any amount. A look is right, or degraded between that time and the message's place.
func TestAWrongTimeGivesTheRightBookOrADegradedOne(t *testing.T) {
	envtest.NotWithRace(t)
	const messages, ms = 300, time.Millisecond
	right := newDay(t, messages)
	right.store(1, messages+1)
	random := envtest.Rand(5, 6)
	amounts := []time.Duration{700 * ms, -700 * ms, 13 * time.Hour, -time.Hour, 45 * ms, -45 * ms, time.Minute, -10 * time.Hour}
	for _, amount := range amounts[:envtest.Size(len(amounts), 4)] {
		place := moldcast.Seq(50 + random.IntN(200))
		wrong := newDay(t, messages)
		fields.PutITCHTime(wrong.messages[place-1], timeOfDay(place)+amount)
		wrong.store(1, messages+1)
		for q := moldcast.Seq(40); q <= messages; q += moldcast.Seq(1 + random.IntN(envtest.Size(4, 30))) {
			got, want := wrong.bestPrices(q), right.bestPrices(q)
			mayBeDisputed := timeOfDay(q) >= timeOfDay(place-1)+min(amount, 0) && timeOfDay(q) < timeOfDay(place+1)
			if isDegraded := !strings.Contains(got, " ok "); got != want && !(isDegraded && mayBeDisputed) {
				t.Errorf("message %d is wrong by %v, at message %d:\n%swant\n%s", place, amount, q, got, want)
			}
		}
	}
}

func TestALookThatDependsOnWrongTimesIsDegraded(t *testing.T) {
	for _, c := range []struct {
		wrongUntil, look moldcast.Seq
		amount           time.Duration
	}{
		{700, 800, time.Hour},
		{3000, 3100, 14 * time.Second},
		{5000, 5500, time.Hour},
	} {
		d := newDay(t, 6100)
		for q := moldcast.Seq(500); q < c.wrongUntil; q++ {
			fields.PutITCHTime(d.messages[q-1], timeOfDay(q)+c.amount)
		}
		d.store(1, 6101)
		if look := d.look(d.open(), c.look); !strings.Contains(look.Fault, "out of order") {
			t.Errorf("%+v: %+v", c, look)
		}
	}
}
