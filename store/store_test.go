package store_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/verify"
)

// The writer and a reader that follows it must always show exactly the appended
// packets.
func TestRandomOperationsMatchAModel(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		d := NewDisk()
		d.Options.SegmentSize = store.MinSegmentSize
		a := d.Writer()
		r, follower := Must(a.Record(Day1)), d.Reader()
		defer func() { Check(errors.Join(a.Close(), follower.Close())) }()
		r.Start(1)
		var want, settled moldcast.Set
		origin := map[Seq]moldcast.Piece{}
		draw := func(t *rapid.T) moldcast.Range {
			first := Seq(rapid.IntRange(1, 3000).Draw(t, "first"))
			return Between(first, first+Seq(rapid.IntRange(1, 600).Draw(t, "count")))
		}
		t.Repeat(map[string]func(*rapid.T){
			"append": func(t *rapid.T) {
				x := draw(t)
				p := Packet(Day1, x.First, x.Next)
				if rapid.Bool().Draw(t, "repaired") {
					p.Line, p.Flags, p.Arrival = moldcast.AnswerLine, moldcast.Repaired, p.Time+7
				}
				for _, part := range want.Missing(x) {
					origin[part.First] = record.Clip(p, part)
				}
				before := want.Count()
				want.Add(x)
				settled.Add(x)
				Equal(t, "stored", Must(r.Append(p)), int(want.Count()-before))
			},
			"hole": func(t *rapid.T) {
				x := draw(t)
				r.AddHole(moldcast.Hole{Range: x, Reason: moldcast.Unrecoverable})
				settled.Add(x)
			},
			"seal": func(*rapid.T) { Check(a.Seal(Ctx, nil)) },
			"restart": func(*rapid.T) {
				Check(a.Close())
				a = d.Writer()
				r = Must(a.Record(Day1))
			},
			"request": func(t *rapid.T) {
				x, size := draw(t), rapid.IntRange(1, 9000).Draw(t, "size")
				got, n, err := r.View().Append(nil, x.First, int(x.Len()), size, true)
				part, held := want.Cut(x)
				if Equal(t, "success", err == nil, held); held {
					Equal(t, "count", n, max(1, Packet(Day1, part.First, part.Next).Msgs.Fit(int(x.Len()), size)))
					Equal(t, "same bytes", bytes.Equal(got, Packet(Day1, x.First, x.First+Seq(n)).Msgs.Framed()), true)
				}
			},
			"read": func(t *rapid.T) {
				Check(a.Flush(Ctx))
				for _, v := range []*store.View{r.View(), Must(follower.LoadOne(Day1, store.FilesOnly))} {
					Equal(t, "messages", ReadAll(t, v).Ranges(), want.Ranges())
					for first, p := range origin {
						Equal(t, "same packet", record.SamePiece(new(Must(v.Cursor(first).Next())), &p), true)
					}
					for _, h := range v.Holes() {
						part, lost := settled.Cut(h.Range)
						Equal(t, "hole: range", h.Range, part)
						Equal(t, "hole: is unrecoverable", h.Reason == moldcast.Unrecoverable, lost)
					}
					i := v.Info()
					Equal(t, "next", i.NextSeq, ledger.FirstAbsent(&want, 1))
					Equal(t, "durable", i.DurableSeq, ledger.FirstAbsent(&settled, 1))
					Equal(t, "missing", i.Missing, uint64(ledger.LastOf(settled.Bounds()))-want.Count())
				}
			},
		})
	})
}

func TestManyHolesAreKept(t *testing.T) {
	InEachForm(t, func(r *store.Recording) {
		for q := Seq(10); q <= 5000; q += 10 {
			Fill(r, q, q+2)
		}
	}, func(t *testing.T, _ *store.Archive, v *store.View) {
		Equal(t, "messages", ReadAll(t, v).Count(), 1000)
		Equal(t, "holes", v.Info().Holes, 499)
	})
}

func TestHeadersAreStored(t *testing.T) {
	p := Packet(Day1, 1, 5)
	p.Header = moldcast.Header{Sent: 1, Offset: 2, Flags: 4}
	InEachForm(t, func(r *store.Recording) { Must(r.Append(p)) }, func(t *testing.T, _ *store.Archive, v *store.View) {
		Equal(t, "packet", Must(v.Cursor(1).Next()), p)
	})
}

func TestExtremePacketsAreStoredUnchanged(t *testing.T) {
	huge := moldcast.AppendMessage(nil, make([]byte, 65535))
	InEachForm(t, func(r *store.Recording) {
		Must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(bytes.Repeat(huge, 40), 40)}))
		Must(r.Append(moldcast.Piece{First: ledger.MaxSeq - 70000, Msgs: moldcast.MessagesOf(make([]byte, 140000), 70000)}))
	}, func(t *testing.T, a *store.Archive, v *store.View) {
		got, n, err := v.Append(nil, 40, 5, 1400, true)
		Equal(t, "largest message: same bytes", bytes.Equal(got, huge), true)
		Equal(t, "largest message: count", n, 1)
		Equal(t, "largest message: error", err, nil)
		_, n, err = v.Append(nil, ledger.MaxSeq-70000, 1<<20, 1<<20, true)
		Equal(t, "highest numbers: count", n, 70000)
		Equal(t, "highest numbers: error", err, nil)
		Equal(t, "faults", Must(verify.Run(Ctx, a, nil, nil)).Faults, nil)
	})
}

func TestControlsSurviveSealing(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	const controls = 10_000
	for q := Seq(1); q <= controls; q++ {
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: q, Stamp: Stamp(q), Line: 1})
	}
	Check(a.Flush(Ctx))
	c := r.View().Controls(50)
	for q := Seq(50); q <= controls; q++ {
		if q == 100 {
			Check(a.Seal(Ctx, nil))
		}
		Equal(t, "mark", Must(c.Next()), moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: q, Stamp: Stamp(q), Line: 1})
	}
	_, err := c.Next()
	WantError(t, err, io.EOF)
}

func TestHeldHasTheTimesAroundHoles(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 101)
	r := Must(a.Record(Day1))
	Fill(r, 201, 301)
	h := r.Held()
	Equal(t, "time before the hole", h.Holes[0].Before, Stamp(96))
	Equal(t, "time after the hole", h.Holes[0].After, Stamp(201))
	Equal(t, "time of the head", h.HeadTime, Stamp(296))
}

// The test uses a real disk, so the locks are real.
func TestReadersFollowAWriter(t *testing.T) {
	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{SegmentSize: store.MinSegmentSize, BlockSize: 4 << 10, MinFree: 1, Batch: true}))
	defer a.Close()
	r := Must(a.Record(Day1))
	var flushed atomic.Uint64
	var writing sync.WaitGroup
	defer writing.Wait()
	const total = 12_000
	writing.Go(func() {
		for q := Seq(1); q <= total; q += 200 {
			Fill(r, q, q+200)
			Check(a.Flush(Ctx))
			flushed.Add(200)
		}
	})
	follower := Must(store.Open(dir, store.Options{}))
	defer follower.Close()
	for durable := uint64(0); durable < total; {
		durable = flushed.Load()
		fresh := Must(store.Open(dir, store.Options{}))
		for _, reader := range []*store.Archive{a, follower, fresh} {
			Must(reader.Load(store.Query{Check: store.FilesOnly}))
			v := reader.Resident().Named(Day1.Session)[0]
			Equal(t, "not visible", ReadAll(t, v).Missing(Between(1, Seq(durable)+1)), nil)
			report := Must(verify.Run(Ctx, reader, nil, nil))
			Equal(t, "verify: faults", report.Faults, nil)
			Equal(t, "verify: hole list", report.Recordings[0].HoleList, nil)
			Equal(t, "verify: state", v.Info().State, store.Live)
		}
		Check(fresh.Close())
	}
}

func TestTwoWritersShareAnArchive(t *testing.T) {
	dir, o := t.TempDir(), store.Options{MinFree: 1}
	a, b := Must(store.OpenWriter(dir, o)), Must(store.OpenWriter(dir, o))
	defer a.Close()
	defer b.Close()
	Check(a.LockChannel("itch"))
	WantError(t, b.LockChannel("itch"), store.ErrLocked)
	Fill(Must(a.Record(Day1)), 1, 100)
	Check(a.Flush(Ctx))
	_, err := b.Record(Day1)
	WantError(t, err, store.ErrLocked)

	AddSegment(b, Day2, 1, 100)
	Equal(t, "segments from a running journal", Must(b.LoadOne(Day1, store.FilesOnly)).Info().Segments, 0)
	Check(a.Close())
	Check(b.LockChannel("itch"))
	AddSegment(b, Day1, 50, 200)
	Equal(t, "messages", ReadAll(t, Must(b.LoadOne(Day1, store.FilesOnly))).Ranges(), []moldcast.Range{Between(1, 200)})
	Equal(t, "journals", Must(os.ReadDir(dir+"/journal")), nil)
}

func TestOpenRefusesOtherDirectories(t *testing.T) {
	dir := t.TempDir()
	Check(os.WriteFile(dir+"/letter.txt", nil, 0o644))
	for _, open := range []func(string, store.Options) (*store.Archive, error){store.Open, store.OpenWriter} {
		_, err := open(dir, store.Options{})
		WantError(t, err, store.ErrNotArchive)
		_, err = open("s3://tape/ny", store.Options{})
		WantError(t, err, store.ErrInBucket)
	}
	Equal(t, "files", len(Must(os.ReadDir(dir))), 1)
}

// A recording that was copied from another archive has that archive's numbers.
func TestCopiedRecordingContinues(t *testing.T) {
	source, d := NewDisk(), NewDisk()
	a, b := source.Writer(), d.Writer()
	defer a.Close()
	defer b.Close()
	AddSegment(a, Day1, 1, 100)
	Fill(Must(b.Record(Day2)), 1, 10)
	Check(b.Flush(Ctx))
	Must(vfs.Clone(source.MemFS, d.MemFS, "/a/recordings/itch", "/a/recordings/itch"))
	AddSegment(b, Day1, 100, 200)
	report := d.Verify()
	Equal(t, "verify: messages", report.Messages, 208)
	Equal(t, "verify: faults", Strings(report.Faults), []string{"recordings/itch/DAY1@1/000001.sst: the audit log does not have this segment, so nothing shows that it was recorded here"})
}

// A recording that was deleted by hand must not count as stored.
func TestDeletedRecordingIsStoredAgain(t *testing.T) {
	for _, refresh := range []bool{false, true} {
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, Day1, 1, 100)
		PruneOldest(a)
		if Check(d.RemoveAll("/a/" + Day1.Dir())); refresh {
			Equal(t, "recordings", len(Must(a.Load(store.Query{})).Infos()), 0)
		}
		AddSegment(a, Day1, 1, 200)
		Check(a.Close())
		report := d.Verify()
		Equal(t, "verify: verdict", report.Verdict, store.Intact)
		Equal(t, "verify: messages", report.Messages, 199)
	}
}

func TestWorkDoesNotGrowWithHistory(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	d := DiskOf(vfs.NewMem())
	d.Options.Batch = true
	w := d.Writer()
	defer w.Close()
	for q := Seq(1); q <= 300; q++ {
		AddSegment(w, Day1, q, q+1)
	}
	Must(retention.Prune(Ctx, w, retention.Rules{}, false, "test"))
	AddSegment(w, Day1, 301, 400)
	Check(w.Close())

	a := d.Reader()
	defer a.Close()
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	Equal(t, "ranges that a request searches", store.SearchedRanges(v)+len(v.Pruned()), 2)
	d.Before(func(op errorfs.Op) error {
		read := op.Kind == errorfs.OpFileRead || op.Kind == errorfs.OpFileReadAt
		switch name := path.Base(op.Path); {
		case name == disk.AuditFile && (!read || op.Offset > int64(len(d.Read(disk.AuditFile)))-5000):
		case name != disk.SegmentName(301):
			t.Errorf("unexpected operation %v", op)
		}
		return nil
	})
	for _, q := range []Seq{1, 150, 350} {
		_, n, _ := v.Append(nil, q, 1, 1400, true)
		Equal(t, "messages", n, int(q/301))
	}
	Check(a.Audit(store.AuditEntry{Event: store.AuditRepair}))
}

// A timeline is shown beside a capture, and must not displace what requests need.
func TestTrafficLeavesTheCachesOfRequestsAlone(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	AddSegment(a, Day1, 1000, 2000)
	r := Must(a.Record(Day1))
	Fill(r, 2000, 3000)
	Check(a.Flush(Ctx))
	for f := range r.View().Files() {
		Equal(t, "messages", Must(f.Traffic()).Seconds[0].Messages, 1000)
	}
	Equal(t, "entries in the caches of requests", store.CachedForRequests(a), 0)
}

// A first request decodes only the beginning of its block. A client that reads on needs the rest, and then the next block.
func TestOldMessagesAreServedFromAnyPlace(t *testing.T) {
	t.Parallel()
	const next, hole = 6000, 5900
	d := NewDisk()
	d.Options.BlockSize = 32 << 10
	w := d.Writer()
	r := Must(w.Record(Day1))
	Fill(r, 1, hole)
	Fill(r, hole+5, next)
	Check(errors.Join(r.Close(), w.Seal(Ctx, nil), w.Close()))
	a := d.Reader()
	defer a.Close()
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	request := func(first Seq) Seq {
		got, n, err := v.Append(nil, first, 50, 1400, true)
		Check(err)
		Equal(t, "same bytes", n > 0 && bytes.Equal(got, Packet(Day1, first, first+Seq(n)).Msgs.Framed()), true)
		return first + Seq(n)
	}
	for q := Seq(777); q < hole; {
		q = request(q)
	}
	Equal(t, "the hole is in another block", v.Block(777) != v.Block(hole+5), true)
	d.Before(func(op errorfs.Op) error {
		t.Errorf("a block is read again: %v", op)
		return nil
	})
	request(1)
	request(hole + 5)
	d.Before(func(errorfs.Op) error { return nil })
}
