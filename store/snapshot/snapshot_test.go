package snapshot_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/snapshot"
)

var state = strings.Repeat("state", 30_000)

func put(v *store.View, q Seq, content string) error {
	_, err := snapshot.Put(v, q, strings.NewReader(content), "test")
	return err
}

func get(v *store.View, q Seq) (string, error) {
	r, err := snapshot.Open(v, q)
	if err != nil {
		return "", err
	}
	defer r.Close()
	content, err := io.ReadAll(r)
	return string(content), err
}

func TestSnapshotsAreStoredReadAndRemoved(t *testing.T) {
	d := NewDisk()
	a, peer := d.Writer(), NewDisk().Writer()
	defer a.Close()
	defer peer.Close()
	for _, a := range []*store.Archive{a, peer} {
		AddSegment(a, Day1, 1, 100)
		v := Must(a.LoadOne(Day1, store.FilesOnly))
		Check(errors.Join(put(v, 50, state), put(v, 50, state), put(v, 100, "")))
	}
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	WantError(t, put(v, 50, "other"), snapshot.ErrExists)
	WantError(t, put(v, 0, state), snapshot.ErrSeq)
	_, err := snapshot.Put(v, 60, iotest.ErrReader(io.ErrUnexpectedEOF), "test")
	WantError(t, err, io.ErrUnexpectedEOF)
	Equal(t, "the large snapshot is unchanged", Must(get(v, 99)) == state, true)
	Equal(t, "the empty snapshot", Must(get(v, 0)), "")

	d.Flip(Day1.File("snapshots/50"), 8*40_000)
	content, err := get(v, 50)
	_, damaged := errors.AsType[*snapshot.DamageError](err)
	Equal(t, "damage is reported", damaged, true)
	Equal(t, "bytes before the damage", len(content), snapshot.MaxPiece)
	Equal(t, "faults", len(d.Verify().Faults), 1)
	intact := Must(snapshot.Open(Must(peer.LoadOne(Day1, store.FilesOnly)), 50))
	defer intact.Close()
	Equal(t, "restored", Must(snapshot.Restore(v, intact, "test", "peer")) && Must(get(v, 50)) == state, true)

	Equal(t, "pruned", len(Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test")).Snapshots), 1)
	WantError(t, put(v, 50, state), snapshot.ErrPruned)
	Check(snapshot.Remove(v, 100, "test"))
	_, err = get(v, 0)
	WantError(t, err, snapshot.ErrNone)
	Equal(t, "files", Must(d.List("/a/"+Day1.File(disk.SnapshotsDir))), nil)
}

func TestSnapshotBeyondTheEndIsSkippedAndReported(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	Fill(r, 1, 100)
	Check(errors.Join(put(r.View(), 50, "early"), put(r.View(), 200, "too late")))
	r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 100})
	Check(r.Close())
	for _, q := range []Seq{0, 100, 200} {
		Equal(t, "snapshot", Must(get(r.View(), q)), "early")
	}
	WantError(t, put(r.View(), 101, ""), snapshot.ErrSeq)
	Equal(t, "fault", d.Verify().Faults[0].File, Day1.File("snapshots/200"))
}
