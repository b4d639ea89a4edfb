package store_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/index"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
)

var firstDay = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// padLog makes the audit log long enough for a stored index.
func padLog(a *store.Archive) {
	for range 8 {
		Check(a.Audit(store.AuditEntry{Event: store.AuditImport, Reason: strings.Repeat("x", store.MaxReason)}))
	}
}

// drawStep adds to a recording, prunes, or deletes a recording by hand.
func drawStep(t *rapid.T, d *Disk, a *store.Archive) {
	feeds := map[string]moldcast.Feed{
		"itch": {}, "itch.A": {Name: "raw", Unit: 1, LineCopy: true},
		"cboe.1": {Name: "cboe-pitch", Unit: 1}, "cboe.2": {Name: "cboe-pitch", Unit: 2},
	}
	channel := rapid.SampledFrom([]string{"itch", "itch", "itch.A", "cboe.1", "cboe.2"}).Draw(t, "channel")
	ref := Named(channel, fmt.Sprint("S", rapid.IntRange(0, 4).Draw(t, "session")))
	at := moldcast.StampOf(firstDay.Add(time.Duration(rapid.IntRange(0, 5*24).Draw(t, "hour")) * time.Hour))
	step := rapid.SampledFrom([]string{"message", "message", "message", "heartbeat", "unsequenced", "prune", "delete"}).Draw(t, "step")
	switch step {
	case "prune":
		PruneOldest(a)
		return
	case "delete":
		ref.Channel = strings.TrimSuffix(ref.Channel, ".A") // Nothing shows that a deleted line copy was one.
		Check(d.RemoveAll("/a/" + ref.Dir()))
		return
	}
	r := Must(a.Record(ref))
	r.SetFeed(feeds[channel])
	if step == "message" {
		_, _, head := r.Watermarks()
		p := Packet(ref, max(head, 1), max(head, 1)+1)
		p.Time = at
		Must(r.Append(p))
	} else {
		kinds := map[string]moldcast.Kind{"heartbeat": moldcast.Heartbeat, "unsequenced": moldcast.Unsequenced}
		r.AddControl(moldcast.ControlPacket{Kind: kinds[step], Stamp: at, Datagram: []byte("packet")})
	}
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
}

// selected is what a command learns about a recording that it has selected.
type selected struct {
	Ref     store.Ref
	Verdict store.Verdict
	Missing uint64
	Faults  []store.Fault
}

// describeSelected returns the recordings that a name selects, with their verdicts.
func describeSelected(a *store.Archive, now time.Time, check store.Check, name string) (described []selected) {
	selection, _ := span.Select(a, span.Request{Names: []string{name}, Now: now, Check: check})
	for _, v := range selection.Views {
		info := v.Info()
		described = append(described, selected{Ref: v.Ref(), Verdict: info.Verdict, Missing: info.Missing, Faults: info.Faults})
	}
	return described
}

// The index may be missing, old, damaged, or that of another archive.
func TestTheIndexChangesNoSelectionAndNoVerdict(t *testing.T) {
	envtest.LongOnly(t)
	indexOf := func(d *Disk) []byte {
		a := d.Reader()
		defer a.Close()
		Must(a.Load(store.Query{To: 1, Check: store.OwnLines}))
		return d.Read(disk.IndexFile)
	}
	var foreign []byte
	rapid.Check(t, func(t *rapid.T) {
		d := NewDisk()
		d.Options.Batch = true
		indexes := [][]byte{nil, foreign}
		for i := range rapid.IntRange(1, 12).Draw(t, "steps") {
			a := d.Writer()
			if i == 0 {
				padLog(a)
			}
			drawStep(t, d, a)
			Check(a.Close())
			indexes = append(indexes, indexOf(d))
		}
		foreign = indexOf(d)
		d.Write(disk.IndexFile, indexes[rapid.IntRange(0, len(indexes)-1).Draw(t, "index")])
		if size := len(d.Read(disk.IndexFile)); size > 0 && rapid.Bool().Draw(t, "is damaged") {
			d.Flip(disk.IndexFile, rapid.IntRange(0, 8*size-1).Draw(t, "bit"))
		}

		all := d.Reader()
		defer all.Close()
		Must(all.Load(store.Query{}))
		now := firstDay.AddDate(0, 0, rapid.IntRange(0, 7).Draw(t, "today"))
		for _, channel := range []string{"", "itch/", "cboe/", "itch.A/"} {
			for _, word := range []string{"latest", "yesterday", now.Format(time.DateOnly)} {
				a := d.Reader()
				Equal(t, channel+word, describeSelected(a, now, store.OwnLines, channel+word), describeSelected(all, now, store.WholeLog, channel+word))
				Check(a.Close())
			}
		}
	})
}

// awaitSettled waits until the index trusts the times of the directories that have just changed.
func awaitSettled(t testing.TB) {
	changed := time.Now()
	envtest.Eventually(t, "the directories are old enough", func() bool { return time.Since(changed) > index.CoarseClock })
}

func TestARecordingThatWasCopiedByHandIsFoundByItsTime(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	for archive, ref := range map[string]store.Ref{dir: Day1, other: Named("itch", "NEWER")} {
		a := Must(store.OpenWriter(archive, store.Options{Batch: true}))
		padLog(a)
		AddSegment(a, ref, 1, 10*Seq(len(ref.Session.String())))
		Check(a.Close())
	}
	latest := func() []store.Ref {
		a := Must(store.Open(dir, store.Options{}))
		defer a.Close()
		return Must(span.Select(a, span.Request{Names: []string{"latest"}, Now: time.Now(), Check: store.OwnLines})).Refs()
	}
	Check(os.Chtimes(filepath.Join(dir, "recordings/itch"), firstDay, firstDay))
	awaitSettled(t)
	Equal(t, "before", Strings(latest()), []string{"itch/DAY1"})
	Check(os.Rename(filepath.Join(other, "recordings/itch/NEWER@1"), filepath.Join(dir, "recordings/itch/NEWER@1")))
	Check(os.Chtimes(filepath.Join(dir, "recordings/itch"), firstDay, firstDay)) // as cp -a does
	Equal(t, "after", Strings(latest()), []string{"itch/NEWER"})
}

// dayOf names the recording of a day of an archive from writeYears.
func dayOf(channel, day int) store.Ref {
	return Named(fmt.Sprint("feed", channel), fmt.Sprint("D", day))
}

// writeYears writes an archive with one recording of eight segments for each channel and day.
// Only the last day is recorded. The others have manifests and lines in the audit log, but no files.
func writeYears(t testing.TB, dir string, channels, days int) {
	const segments = 8
	a := Must(store.OpenWriter(dir, store.Options{Batch: true}))
	Check(a.Close())
	log := Must(os.ReadFile(filepath.Join(dir, disk.AuditFile)))
	prev := map[string]string{disk.AuditFile: history.HashOf(log[:len(log)-1])}
	files := map[string][]byte{disk.AuditFile: log}
	add := func(file string, entry any) {
		line := Must(history.Line(prev[file], entry))
		prev[file] = history.HashOf(line)
		files[file] = append(append(files[file], line...), '\n')
	}
	timeOf := func(n int) moldcast.Stamp {
		return moldcast.StampOf(firstDay.Add(24 * time.Hour / segments * time.Duration(n)))
	}
	journals := (days - 1) * segments
	for n := range journals {
		opened := history.AuditEntry{Event: history.AuditOpened, File: disk.JournalName(uint64(n + 1))}
		sealed := history.AuditEntry{Event: history.AuditSealed, File: opened.File}
		for channel := range channels {
			ref := dayOf(channel, n/segments)
			listed := history.Listed{Session: ref.String(), SHA256: prev[disk.AuditFile]}
			listed.Bounds.First, listed.Bounds.Next = Seq(n%segments+1), Seq(n%segments+2)
			listed.Bounds.From, listed.Bounds.To = timeOf(n), timeOf(n)
			info := listed.Lost(uint64(n+1), firstDay)
			info.Magic = 1 << 31
			add(ref.File(disk.ManifestFile), history.Entry{Sealed: info})
			opened.Recordings = append(opened.Recordings, history.Listed{Session: ref.String()})
			sealed.Recordings = append(sealed.Recordings, listed)
		}
		add(disk.AuditFile, opened)
		add(disk.AuditFile, sealed)
	}
	for name, content := range files {
		Check(os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		Check(os.WriteFile(filepath.Join(dir, name), content, 0o644))
	}
	Check(os.Remove(filepath.Join(dir, disk.IdentityFile)))
	Check(identity.Write(disk.Dir{FS: vfs.Default, Root: dir}, identity.Identity{Format: compat.Format, ID: make([]byte, identity.IDSize), LastJournal: uint64(journals)}))

	a = Must(store.OpenWriter(dir, store.Options{Batch: true}))
	for n := range segments {
		for channel := range channels {
			r := Must(a.Record(dayOf(channel, days-1)))
			p := Packet(r.Ref(), Seq(n+1), Seq(n+2))
			p.Time = timeOf(journals + n)
			Must(r.Append(p))
			Check(r.Close())
		}
		Check(a.Seal(Ctx, nil))
	}
	Check(a.Close())
	awaitSettled(t)
}

// usualQuestions are those whose cost must not grow with the age of an archive.
func usualQuestions(days int) map[string]func(*store.Archive) {
	show := func(name string) func(*store.Archive) {
		return func(a *store.Archive) {
			ref := Must(span.Select(a, span.Request{Names: []string{name}, Now: firstDay.AddDate(0, 0, days), Check: store.OwnLines})).Refs()[0]
			if detail := Must(report.Show(a, ref)); detail.Messages != 8 || detail.Fault != "" {
				panic(fmt.Sprint(name, ": ", detail.Info))
			}
		}
	}
	return map[string]func(*store.Archive){
		"latest":    show("feed0/latest"),
		"yesterday": show("yesterday"),
		"date":      show(firstDay.AddDate(0, 0, days-1).Format(time.DateOnly)),
		"name":      show(fmt.Sprint("feed1/D", days-1)),
		"server": func(a *store.Archive) {
			Check(a.Resident().Update())
			a.Resident().LoadNamed(dayOf(0, 0).Session)
		},
	}
}

func ask(dir string, o store.Options, question func(*store.Archive)) {
	a := Must(store.Open(dir, o))
	question(a)
	Check(a.Close())
}

func TestUsualQuestionsDoNotReadTheOtherYears(t *testing.T) {
	envtest.NotWithRace(t)
	operations := map[string][]int64{}
	for _, days := range []int{101, 150} {
		dir := t.TempDir()
		writeYears(t, dir, 2, days)
		for name, question := range usualQuestions(days) {
			ask(dir, store.Options{}, question) // The first one may store the index.
			var count atomic.Int64
			counter := errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpOpen || op.Kind == errorfs.OpList {
					count.Add(1)
				}
				return nil
			})
			ask(dir, store.Options{FS: errorfs.Wrap(vfs.Default, counter)}, question)
			operations[name] = append(operations[name], count.Load())
		}
	}
	for name, counts := range operations {
		Equal(t, name+": opened files", counts[1], counts[0])
	}
}

// BenchmarkYears compares an archive of seven years with one of 25 days. Both have 16 channels.
func BenchmarkYears(b *testing.B) {
	for _, days := range []int{25, 2500} {
		dir := b.TempDir()
		writeYears(b, dir, 16, days)
		for name, question := range usualQuestions(days) {
			ask(dir, store.Options{}, question)
			b.Run(fmt.Sprintf("%s/%d_recordings", name, 16*days), func(b *testing.B) {
				for b.Loop() {
					ask(dir, store.Options{}, question)
				}
			})
		}
	}
}

func TestHeartbeatsOfTheEveningBeforeDoNotHideYesterday(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	at := func(hours time.Duration) moldcast.Stamp { return moldcast.StampOf(firstDay.Add(hours * time.Hour)) }
	record := func(session string, add func(*store.Recording)) {
		r := Must(a.Record(Named("nyse", session)))
		add(r)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	}
	message := func(hours time.Duration) func(*store.Recording) {
		return func(r *store.Recording) {
			p := Packet(r.Ref(), 1, 2)
			p.Time = at(hours)
			Must(r.Append(p))
		}
	}
	padLog(a)
	record("FIRST", message(12))
	record("SECOND", func(r *store.Recording) {
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Stamp: at(23), Datagram: []byte("beat")})
	})
	stores := d.Reader()
	Must(stores.Load(store.Query{To: 1, Check: store.OwnLines})) // This stores an index that knows only the heartbeat.
	record("SECOND", message(24+12))
	Check(errors.Join(a.Close(), stores.Close()))

	a = d.Reader()
	defer a.Close()
	Equal(t, "yesterday", Strings(Must(span.Select(a, span.Request{Names: []string{"yesterday"}, Now: at(24 + 13).Time(), Check: store.OwnLines})).Refs()), []string{"nyse/FIRST"})
}
