package books_test

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

var session = moldcast.Session([]byte("DAY       "))

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func newArchive(t *testing.T) *store.Archive {
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true, BlockSize: 16 << 10})
	check(t, err)
	t.Cleanup(func() { check(t, a.Close()) })
	return a
}

// day is a generated day, and a recording in which a test stores parts of it.
type day struct {
	t        *testing.T
	archive  *store.Archive
	writer   *store.Recording
	messages [][]byte // by sequence - 1
}

// newDay has few symbols and orders, so that checkpoints are small enough to be frequent.
func newDay(t *testing.T, messages int) *day {
	d := &day{t: t, archive: newArchive(t)}
	var err error
	d.writer, err = d.archive.RecordNew("itch", session)
	check(t, err)
	g := itchgen.Day{Messages: messages, Seed: envtest.Seed(), Symbols: 10, Orders: 300}.Generator()
	for m, ok := g.Next(); ok; m, ok = g.Next() {
		d.messages = append(d.messages, slices.Clone(m))
		fields.PutITCHTime(d.messages[len(d.messages)-1], timeOfDay(moldcast.Seq(len(d.messages))))
	}
	return d
}

// timeOfDay gives the same time to the messages 2 and 3, 4 and 5, and so on.
func timeOfDay(q moldcast.Seq) time.Duration {
	return 10*time.Hour + time.Duration(q/2)*10*time.Millisecond
}

var midnight = time.Date(2026, 3, 2, 0, 0, 0, 0, fields.NewYork())

func timeOf(q moldcast.Seq) moldcast.Stamp { return moldcast.StampOf(midnight.Add(timeOfDay(q))) }

func (d *day) store(first, next moldcast.Seq) {
	for q := first; q < next; q++ {
		msgs := moldcast.MessagesOf(moldcast.AppendMessage(nil, d.messages[q-1]), 1)
		_, err := d.writer.Append(moldcast.Piece{First: q, Msgs: msgs, Time: timeOf(q), Arrival: timeOf(q)})
		check(d.t, err)
	}
	check(d.t, d.archive.Flush(d.t.Context()))
}

func (d *day) open() *books.Recording { return d.openView(d.writer.View()) }

func (d *day) openView(v *store.View) *books.Recording {
	rec, err := books.Open(v)
	check(d.t, err)
	rec.Interval = 1000
	return rec
}

// look returns the book of ZAA at the time of a message.
func (d *day) look(rec *books.Recording, q moldcast.Seq) books.Look {
	d.t.Helper()
	look, err := rec.At(d.t.Context(), "ZAA", timeOf(q), 0)
	check(d.t, err)
	return look
}

// want checks the book at the time of a message against the reference. An empty fault means a whole book.
func (d *day) want(rec *books.Recording, q moldcast.Seq, fault string) {
	d.t.Helper()
	r := newReference()
	for _, m := range messagesOf(d.t, d.writer.View()) {
		if m.time <= timeOf(q) {
			r.apply(m)
		}
	}
	look := d.look(rec, q)
	if !slices.Equal(look.Bids, r.levels("ZAA", 'B')) || !slices.Equal(look.Asks, r.levels("ZAA", 'S')) {
		d.t.Errorf("at message %d: got %v %v, want %v %v", q, look.Bids, look.Asks, r.levels("ZAA", 'B'), r.levels("ZAA", 'S'))
	}
	if (look.Status == book.OK) != (fault == "") || !strings.Contains(look.Fault, fault) {
		d.t.Errorf("at message %d: the book is %s with the fault %q, want %q", q, look.Status, look.Fault, fault)
	}
}

func (d *day) checkpointFiles() []string {
	files, err := filepath.Glob(filepath.Join(d.archive.Dir(), "recordings/*/*/*.books*"))
	check(d.t, err)
	return files
}

// checkpoints returns the content of the files by name.
func (d *day) checkpoints() map[string]string {
	all := map[string]string{}
	for _, file := range d.checkpointFiles() {
		content, err := os.ReadFile(file)
		check(d.t, err)
		all[file] = string(content)
	}
	return all
}

func (d *day) seal() { check(d.t, d.archive.Seal(d.t.Context(), nil)) }

func TestLaterLooksBeginAtTheNearestCheckpoint(t *testing.T) {
	d := newDay(t, 6000)
	d.store(1, 6001)
	d.want(d.open(), 6000, "")
	for _, q := range []moldcast.Seq{1500, 3500, 5500} {
		if from := d.open().Reader(books.Start{Time: timeOf(q)}).Seq(); from > q+2 || from+1500 <= q {
			t.Errorf("a look at message %d begins at %d", q, from)
		}
	}
	// A checkpoint can lie between two messages of the same time.
	for _, c := range books.Checkpoints(d.writer.View()) {
		for _, q := range []moldcast.Seq{c.Seq - 3, c.Seq - 1, c.Seq + 1} {
			d.want(d.open(), min(q, 6000), "")
		}
	}
}

func TestAWrongTimeChangesNeitherBooksNorCheckpoints(t *testing.T) {
	right, wrong := newDay(t, 3500), newDay(t, 3500)
	for _, q := range []int{1, 500, 3400} {
		fields.PutITCHTime(wrong.messages[q-1], 23*time.Hour)
	}
	fields.PutITCHTime(wrong.messages[1500-1], timeOfDay(1500)+900*time.Millisecond)
	right.store(1, 3501)
	wrong.store(1, 3501)
	if first, last := wrong.open().Span(); first != timeOf(2) || last != timeOf(3500) {
		t.Errorf("the span is from %v to %v", first, last)
	}
	for _, q := range []moldcast.Seq{400, 600, 2500, 3500} {
		got, want := wrong.look(wrong.open(), q), right.look(right.open(), q)
		if got.Seq != want.Seq || got.Status != book.OK || !slices.Equal(got.Bids, want.Bids) || !slices.Equal(got.Asks, want.Asks) {
			t.Errorf("at message %d: got %+v, want %+v", q, got, want)
		}
	}
	if from := wrong.open().Reader(books.Start{Time: timeOf(3500)}).Seq(); from < 2000 {
		t.Errorf("a look at the end begins at %d", from)
	}
}

func TestDamagedCheckpointsAreBuiltAgain(t *testing.T) {
	d := newDay(t, 4500)
	d.store(1, 4501)
	d.look(d.open(), 4500)
	intact := d.checkpoints()
	for name, damage := range map[string]func([]byte) []byte{
		"flipped":   func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
		"truncated": func(b []byte) []byte { return b[:len(b)/2] },
		"empty":     func([]byte) []byte { return nil },
	} {
		for file, content := range intact {
			check(t, os.WriteFile(file, damage([]byte(content)), 0o644))
		}
		d.want(d.open(), 4500, "")
		d.want(d.open(), 4500, "")
		if len(intact) == 0 || !reflect.DeepEqual(d.checkpoints(), intact) {
			t.Errorf("%s: the checkpoints %v are not as before", name, d.checkpointFiles())
		}
	}
}

func TestCheckpointOfAnotherVersionIsBuiltAgain(t *testing.T) {
	d := newDay(t, 4500)
	d.store(1, 4501)
	d.look(d.open(), 4500)
	intact, all := d.checkpoints(), books.Checkpoints(d.writer.View())
	check(t, cache.Put(d.writer.View(), all[len(all)-1].File(), []byte{99}))
	d.want(d.open(), 4500, "")
	d.want(d.open(), 4500, "")
	if !reflect.DeepEqual(d.checkpoints(), intact) {
		t.Errorf("the checkpoints %v are not as before", d.checkpointFiles())
	}
}

func TestRepairOfAHoleMakesTheBookWhole(t *testing.T) {
	d := newDay(t, 6000)
	d.store(1, 2500)
	d.store(2600, 6001)
	rec := d.open()
	d.want(rec, 6000, "2500")
	d.want(rec, 2400, "")
	stale := d.checkpointFiles()

	d.store(2500, 2550)
	d.want(rec, 6000, "2550")
	d.store(2550, 2600)
	d.want(rec, 6000, "")
	for _, file := range stale {
		if _, err := os.Stat(file); (err == nil) != strings.Contains(filepath.Base(file), "-0.") {
			t.Errorf("only the checkpoints before the hole may remain: %s: %v", file, err)
		}
	}
}

// The lost messages may be from any time between their neighbors.
func TestBookDuringAHoleIsDegraded(t *testing.T) {
	d := newDay(t, 3000)
	d.store(1, 1000)
	d.store(2000, 3001)
	d.want(d.open(), 996, "")
	d.want(d.open(), 1500, "lost")
}

func TestLateJoinIsDegradedUntilTheStartIsRepaired(t *testing.T) {
	d := newDay(t, 5000)
	d.store(1000, 5001)
	d.want(d.open(), 5000, "start of the day")
	d.want(d.open(), 4000, "start of the day")
	if len(d.checkpointFiles()) == 0 {
		t.Error("a late join has no checkpoints")
	}
	_, err := d.open().At(t.Context(), "ZAA", timeOf(1000)-1, 0)
	wantError(t, err, books.ErrOutside)

	d.store(1, 1000)
	d.want(d.open(), 5000, "")
}

func TestPruneDeletesTheCheckpointsOfItsMessages(t *testing.T) {
	d := newDay(t, 6000)
	prune := func(dryRun bool) {
		_, err := retention.Prune(t.Context(), d.archive, retention.Rules{Keep: 0, MaxBytes: -1}, dryRun, "test")
		check(t, err)
	}
	d.store(1, 3501)
	d.seal()
	d.store(3501, 6001)
	whole, before := d.look(d.open(), 6000), len(d.checkpointFiles())
	if prune(true); len(d.checkpointFiles()) != before {
		t.Error("a dry run has deleted checkpoints")
	}

	prune(false)
	left := books.Checkpoints(d.writer.View())
	if len(left) == 0 || left[0].Seq <= 3500 || len(left) != len(d.checkpointFiles()) {
		t.Fatalf("after a prune up to 3500: %v", d.checkpointFiles())
	}
	if look := d.look(d.open(), 6000); !reflect.DeepEqual(look, whole) {
		t.Errorf("the remaining checkpoint gives %+v, want %+v", look, whole)
	}
	d.want(d.open(), left[0].Seq-3, "start of the day")

	d.seal()
	if prune(false); len(d.checkpointFiles()) > 0 {
		t.Errorf("no message is left, but %v", d.checkpointFiles())
	}
}

func TestCheckpointsCountInMaxBytesAndAreDeletedFirst(t *testing.T) {
	d := newDay(t, 3000)
	prune := func(maxBytes uint64, dryRun bool) retention.Report {
		r, err := retention.Prune(t.Context(), d.archive, retention.Rules{Keep: -1, MaxBytes: int64(maxBytes)}, dryRun, "test")
		check(t, err)
		return r
	}
	d.store(1, 3001)
	d.seal()
	messages := prune(1<<40, true).BytesBefore
	d.look(d.open(), 3000)
	all := messages
	for _, content := range d.checkpoints() {
		all += uint64(len(content))
	}
	if r := prune(all, false); all == messages || r.BytesBefore != all || r.BytesAfter != all {
		t.Errorf("with room for all %d bytes: %+v", all, r)
	}
	if shown, err := report.Show(d.archive, d.writer.Ref()); err != nil || shown.BytesDisk != all {
		t.Errorf("show has %d of %d bytes: %v", shown.BytesDisk, all, err)
	}
	for _, dryRun := range []bool{true, false} {
		r := prune(all-1, dryRun)
		if len(r.Items) > 0 || r.BytesAfter != messages || r.BytesCache != all-messages || (len(d.checkpointFiles()) > 0) != dryRun {
			t.Errorf("%+v leaves %v", r, d.checkpointFiles())
		}
	}
}

func TestVerifyIgnoresCheckpoints(t *testing.T) {
	d := newDay(t, 3000)
	d.store(1, 3001)
	d.seal()
	d.look(d.open(), 3000)
	check(t, os.Truncate(d.checkpointFiles()[0], 10))
	report, err := verify.Run(t.Context(), d.archive, nil, nil)
	if err != nil || !report.Verdict.Sound() || len(report.Notes) > 0 {
		t.Errorf("%v, %+v", err, report)
	}
}

func TestFullDiskStillGivesTheBook(t *testing.T) {
	d := newDay(t, 3000)
	d.store(1, 3001)
	check(t, d.archive.Flush(t.Context()))
	full, err := store.Open(d.archive.Dir(), store.Options{MinFree: math.MaxInt64 / 4})
	check(t, err)
	defer full.Close()
	v, err := full.LoadOne(d.writer.Ref(), store.FilesOnly)
	check(t, err)
	rec := d.openView(v)
	d.want(rec, 3000, "")
	wantError(t, rec.NotStored, store.ErrDiskFull)
	if files := d.checkpointFiles(); len(files) > 0 {
		t.Errorf("the look has left %v", files)
	}
}

func TestTimeAfterTheLastMessageNeedsAnEndOfSession(t *testing.T) {
	d := newDay(t, 200)
	d.store(1, 100)
	rec := d.open()
	_, err := rec.At(t.Context(), "ZAA", timeOf(99)+1, 0)
	wantError(t, err, books.ErrOutside)

	d.store(100, 200)
	d.want(rec, 199, "")
	d.writer.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 201, Stamp: timeOf(201)})
	d.want(rec, 9000, "lost")
	d.store(200, 201)
	d.want(rec, 9000, "")
}

func TestLookExplainsWhyItHasNoBook(t *testing.T) {
	d := newDay(t, 20_000)
	_, err := books.Open(d.writer.View())
	wantError(t, err, io.EOF)

	d.store(1, 20_001)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = d.open().At(ctx, "ZAA", 0, 0)
	wantError(t, err, context.Canceled)
	_, err = d.open().At(t.Context(), "AAPL", 0, 0)
	wantError(t, err, books.ErrNoSymbol)

	other := newDay(t, 1)
	other.messages[0] = []byte("This is not ITCH.")
	other.store(1, 2)
	_, err = books.Open(other.writer.View())
	wantError(t, err, books.ErrNoBooks)
}
