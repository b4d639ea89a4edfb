package store

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
)

// The writer and a reader that follows it must always show exactly the appended
// packets.
func TestRandomOperationsMatchAModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := newDisk()
		d.opts.SegmentSize = MinSegmentSize
		a := d.writer()
		r, follower := must(a.Record(day1)), d.reader()
		defer func() { check(errors.Join(a.Close(), follower.Close())) }()
		r.Start(1)
		var want, settled moldcast.Set
		origin := map[seq]moldcast.Piece{}
		draw := func(t *rapid.T) moldcast.Range {
			first := seq(rapid.IntRange(1, 3000).Draw(t, "first"))
			return between(first, first+seq(rapid.IntRange(1, 600).Draw(t, "count")))
		}
		t.Repeat(map[string]func(*rapid.T){
			"append": func(t *rapid.T) {
				x := draw(t)
				p := packet(day1, x.First, x.Next)
				if rapid.Bool().Draw(t, "repaired") {
					p.Line, p.Flags, p.Arrival = moldcast.AnswerLine, moldcast.Repaired, p.Time+7
				}
				for _, part := range want.Missing(x) {
					origin[part.First] = clip(p, part)
				}
				before := want.Count()
				want.Add(x)
				settled.Add(x)
				equal(t, "stored", must(r.Append(p)), want.Count()-before)
			},
			"hole": func(t *rapid.T) {
				x := draw(t)
				r.Hole(moldcast.Hole{Range: x, Reason: moldcast.Unrecoverable})
				settled.Add(x)
			},
			"seal": func(*rapid.T) { check(a.Seal(ctx, nil)) },
			"restart": func(*rapid.T) {
				check(a.Close())
				a = d.writer()
				r = must(a.Record(day1))
			},
			"request": func(t *rapid.T) {
				x, size := draw(t), rapid.IntRange(1, 9000).Draw(t, "size")
				got, n, err := r.View().Append(nil, x.First, int(x.Len()), size, true)
				part, held := want.Cut(x)
				if equal(t, "success", err == nil, held); held {
					equal(t, "count", n, max(1, packet(day1, part.First, part.Next).Msgs.Fit(int(x.Len()), size)))
					equal(t, "same bytes", bytes.Equal(got, packet(day1, x.First, x.First+seq(n)).Msgs.Framed()), true)
				}
			},
			"read": func(t *rapid.T) {
				check(a.Flush(ctx))
				for _, v := range []*View{r.View(), must(follower.View(day1))} {
					equal(t, "messages", readAll(t, v).Ranges(), want.Ranges())
					for first, p := range origin {
						equal(t, "same packet", samePiece(new(must(v.Cursor(first).Next())), &p), true)
					}
					for _, h := range v.Holes() {
						part, lost := settled.Cut(h.Range)
						equal(t, "hole", []any{h.Range, h.Reason == moldcast.Unrecoverable}, []any{part, lost})
					}
					i := v.Info()
					equal(t, "next, durable", []seq{i.NextSeq, i.DurableSeq}, []seq{firstAbsent(&want, 1), firstAbsent(&settled, 1)})
					equal(t, "missing", i.Missing, uint64(lastOf(settled.Bounds()))-want.Count())
				}
			},
		})
	})
}

// inEachForm runs test on a recording in memory, in a journal, and in a segment.
func inEachForm(t *testing.T, write func(*Recording), test func(*testing.T, *Archive, *View)) {
	d := newDisk()
	a := d.writer()
	defer a.Close()
	r := must(a.Record(day1))
	write(r)
	check(a.Flush(ctx))
	t.Run("memory", func(t *testing.T) { test(t, a, r.View()) })
	for _, form := range []string{"journal", "segment"} {
		other := d.reader()
		t.Run(form, func(t *testing.T) { test(t, other, must(other.View(day1))) })
		check(errors.Join(other.Close(), a.Seal(ctx, nil)))
	}
}

func TestShowDescribesARecording(t *testing.T) {
	inEachForm(t, func(r *Recording) {
		r.Lines([]string{"239.0.0.1:1"})
		r.Start(11)
		fill(r, 20, 1500)
		fill(r, 1510, 2500)
		p := packet(day1, 1500, 1510)
		p.Line, p.Flags, p.Arrival = moldcast.AnswerLine, moldcast.Repaired, p.Time+5e6
		must(r.Append(p))
		r.Filled(p.Range(), "peer")
		r.Captured(1, 2, []byte(`{"n":1}`))
		r.Captured(1, 3, []byte(`{"n":2}`))
		r.Mark(moldcast.Mark{Kind: moldcast.End, Next: 9000})
		r.Withdraw()
		r.Mark(moldcast.Mark{Kind: moldcast.End, Next: 2600})
	}, func(t *testing.T, a *Archive, v *View) {
		d := must(a.Show(day1))
		equal(t, "facts", []any{d.State, *d.EndSeq, d.Groups, d.Missing}, "[ended 2600 [239.0.0.1:1] 109]")
		equal(t, "holes", holesOf(v), "[11..19 not_captured 2500..2599 not_captured]")
		equal(t, "busiest second", []any{d.Busiest[0].Time, d.Busiest[0].Messages}, []any{stamp(1000).Time(), 1000})
		equal(t, "gaps", d.GapList, []Gap{{1500, 1509, stamp(1500).Time(), stamp(1505).Time(), "answer"}})
		equal(t, "lines", []any{d.Lines[0].Messages, d.Lines[1].Messages, d.FillList[0].Source}, "[2470 10 peer]")
		equal(t, "captures", []any{len(d.CaptureList), string(d.CaptureList[0].Stats)}, `[1 {"n":2}]`)
		equal(t, "by time", []seq{must(v.SeqAt(1)), must(v.SeqAt(stamp(1001))), must(v.SeqAt(stamp(9999)))}, "[11 1005 2500]")
		report := must(a.Verify(ctx, nil, nil))
		equal(t, "verify", []any{report.Complete, report.Faults, report.Recordings[0].NeverRecorded}, "[false [] 10]")

		want := moldcast.AppendMessage(be.AppendUint64(nil, 20), message(day1, 20))
		equal(t, "root", must(v.Root(ctx, between(1, 21))), []RangeHash{{between(20, 21), sha256.Sum256(want)}})
		compared, err := v.Compare(5, packet(day2, 5, 40).Msgs, true)
		at, differs := compared.At, compared.Different > 0
		equal(t, "compare", []any{at, differs, err}, "[20 true <nil>]")
	})
}

func TestManyHolesAreKept(t *testing.T) {
	inEachForm(t, func(r *Recording) {
		for q := seq(10); q <= 5000; q += 10 {
			fill(r, q, q+2)
		}
	}, func(t *testing.T, _ *Archive, v *View) {
		equal(t, "messages, holes", []any{readAll(t, v).Count(), v.Info().Holes}, "[1000 499]")
	})
}

func TestHeadersAreStored(t *testing.T) {
	p := packet(day1, 1, 5)
	p.Header = moldcast.Header{Sent: 1, Offset: 2, Flags: 4}
	inEachForm(t, func(r *Recording) { must(r.Append(p)) }, func(t *testing.T, _ *Archive, v *View) {
		equal(t, "packet", must(v.Cursor(1).Next()), p)
	})
}

func TestExtremePacketsAreStoredUnchanged(t *testing.T) {
	huge := moldcast.AppendMessage(nil, make([]byte, 65535))
	inEachForm(t, func(r *Recording) {
		must(r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(bytes.Repeat(huge, 40), 40)}))
		must(r.Append(moldcast.Piece{First: maxSeq - 70000, Msgs: moldcast.MessagesOf(make([]byte, 140000), 70000)}))
	}, func(t *testing.T, a *Archive, v *View) {
		got, n, err := v.Append(nil, 40, 5, 1400, true)
		equal(t, "largest message", []any{bytes.Equal(got, huge), n, err}, "[true 1 <nil>]")
		_, n, err = v.Append(nil, maxSeq-70000, 1<<20, 1<<20, true)
		equal(t, "highest numbers", []any{n, err}, "[70000 <nil>]")
		equal(t, "faults", must(a.Verify(ctx, nil, nil)).Faults, "[]")
	})
}

func TestMarksSurviveSealing(t *testing.T) {
	a := newDisk().writer()
	defer a.Close()
	r := must(a.Record(day1))
	const marks = 10_000
	for q := seq(1); q <= marks; q++ {
		r.Mark(moldcast.Mark{Kind: moldcast.Heartbeat, Next: q, Stamp: stamp(q), Line: 1})
	}
	check(a.Flush(ctx))
	c := r.View().Marks(50)
	for q := seq(50); q <= marks; q++ {
		if q == 100 {
			check(a.Seal(ctx, nil))
		}
		equal(t, "mark", must(c.Next()), moldcast.Mark{Kind: moldcast.Heartbeat, Next: q, Stamp: stamp(q), Line: 1})
	}
	_, err := c.Next()
	wantError(t, err, io.EOF)
}

func TestHeldHasTheTimesAroundHoles(t *testing.T) {
	a := newDisk().writer()
	defer a.Close()
	addSegment(a, day1, 1, 101)
	r := must(a.Record(day1))
	fill(r, 201, 301)
	h := r.Held()
	equal(t, "times", []any{h.Holes[0].Before, h.Holes[0].After, h.HeadTime}, []any{stamp(96), stamp(201), stamp(296)})
}

// The test uses a real disk, so the locks are real.
func TestReadersFollowAWriter(t *testing.T) {
	dir := t.TempDir()
	a := must(OpenWriter(dir, Options{SegmentSize: MinSegmentSize, BlockSize: 4 << 10, MinFree: 1, Batch: true}))
	defer a.Close()
	r := must(a.Record(day1))
	var flushed atomic.Uint64
	var writing sync.WaitGroup
	defer writing.Wait()
	const total = 12_000
	writing.Go(func() {
		for q := seq(1); q <= total; q += 200 {
			fill(r, q, q+200)
			check(a.Flush(ctx))
			flushed.Add(200)
		}
	})
	follower := must(Open(dir, Options{}))
	defer follower.Close()
	for durable := uint64(0); durable < total; {
		durable = flushed.Load()
		fresh := must(Open(dir, Options{}))
		for _, reader := range []*Archive{a, follower, fresh} {
			check(reader.Refresh())
			v := reader.Named(day1.Session)[0]
			equal(t, "not visible", readAll(t, v).Missing(between(1, seq(durable)+1)), "[]")
			report := must(reader.Verify(ctx, nil, nil))
			equal(t, "verify", []any{report.Faults, report.Recordings[0].HoleList, v.Info().State}, "[[] [] live]")
		}
		check(fresh.Close())
	}
}

func TestTwoWritersShareAnArchive(t *testing.T) {
	dir, o := t.TempDir(), Options{MinFree: 1}
	a, b := must(OpenWriter(dir, o)), must(OpenWriter(dir, o))
	defer a.Close()
	defer b.Close()
	check(a.LockChannel("itch"))
	wantError(t, b.LockChannel("itch"), ErrLocked)
	fill(must(a.Record(day1)), 1, 100)
	check(a.Flush(ctx))
	_, err := b.Record(day1)
	wantError(t, err, ErrLocked)

	addSegment(b, day2, 1, 100)
	equal(t, "segments from a running journal", must(b.View(day1)).Info().Segments, 0)
	check(a.Close())
	check(b.LockChannel("itch"))
	addSegment(b, day1, 50, 200)
	equal(t, "messages", readAll(t, must(b.View(day1))).Ranges(), "[1..199]")
	equal(t, "journals", must(os.ReadDir(dir+"/journal")), "[]")
}

func TestOpenRefusesOtherDirectories(t *testing.T) {
	dir := t.TempDir()
	check(os.WriteFile(dir+"/letter.txt", nil, 0o644))
	for _, open := range []func(string, Options) (*Archive, error){Open, OpenWriter} {
		_, err := open(dir, Options{})
		wantError(t, err, ErrNotArchive)
	}
	equal(t, "files", len(must(os.ReadDir(dir))), 1)
}

// A recording that was copied from another archive has that archive's numbers.
func TestCopiedRecordingContinues(t *testing.T) {
	source, d := newDisk(), newDisk()
	a, b := source.writer(), d.writer()
	defer a.Close()
	defer b.Close()
	addSegment(a, day1, 1, 100)
	fill(must(b.Record(day2)), 1, 10)
	check(b.Flush(ctx))
	must(vfs.Clone(source.MemFS, d.MemFS, "/a/recordings/itch", "/a/recordings/itch"))
	addSegment(b, day1, 100, 200)
	report := d.verify()
	equal(t, "verify", []any{report.Complete, report.Messages}, "[true 208]")
}

// A recording that was deleted by hand must not count as stored.
func TestDeletedRecordingIsStoredAgain(t *testing.T) {
	for _, refresh := range []bool{false, true} {
		d := newDisk()
		a := d.writer()
		addSegment(a, day1, 1, 100)
		pruneOldest(a)
		if check(d.RemoveAll("/a/" + day1.dir())); refresh {
			equal(t, "recordings", len(must(a.Sessions())), 0)
		}
		addSegment(a, day1, 1, 200)
		check(a.Close())
		report := d.verify()
		equal(t, "verify", []any{report.Complete, report.Messages}, "[true 199]")
	}
}

func TestSnapshotsAreStoredReadAndRemoved(t *testing.T) {
	d := newDisk()
	a, peer := d.writer(), newDisk().writer()
	defer a.Close()
	defer peer.Close()
	state := strings.Repeat("state", 30_000)
	put := func(a *Archive, q seq, content string) error {
		_, err := a.PutSnapshot(day1, q, strings.NewReader(content), "test")
		return err
	}
	get := func(q seq) (string, error) {
		r, err := a.OpenSnapshot(day1, q)
		if err != nil {
			return "", err
		}
		defer r.Close()
		content, err := io.ReadAll(r)
		return string(content), err
	}
	wantError(t, put(a, 50, state), ErrNotFound)
	for _, a := range []*Archive{a, peer} {
		addSegment(a, day1, 1, 100)
		check(errors.Join(put(a, 50, state), put(a, 50, state), put(a, 100, "")))
	}
	wantError(t, put(a, 50, "other"), ErrSnapshotExists)
	wantError(t, put(a, 0, state), ErrSnapshotSeq)
	_, err := a.PutSnapshot(day1, 60, iotest.ErrReader(io.ErrUnexpectedEOF), "test")
	wantError(t, err, io.ErrUnexpectedEOF)
	equal(t, "content", []bool{must(get(99)) == state, must(get(0)) == ""}, "[true true]")

	d.flip(day1.file("snapshots/50"), 8*40_000)
	content, err := get(50)
	_, damaged := errors.AsType[*SnapshotError](err)
	equal(t, "damage", []any{damaged, len(content), len(d.verify().Faults)}, []any{true, SnapshotPiece, 1})
	intact := must(peer.OpenSnapshot(day1, 50))
	defer intact.Close()
	equal(t, "restored", must(a.RestoreSnapshot(day1, intact, "test", "peer")) && must(get(50)) == state, true)

	equal(t, "pruned", len(must(a.Prune(ctx, Retention{}, false, "test")).Snapshots), 1)
	wantError(t, put(a, 50, state), ErrPruned)
	check(a.RemoveSnapshot(day1, 100, "test"))
	_, err = get(0)
	wantError(t, err, ErrNoSnapshot)
	equal(t, "files", must(d.List("/a/"+day1.file(snapshotsDir))), "[]")
}
