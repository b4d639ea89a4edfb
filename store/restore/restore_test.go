package restore_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/restore"
	"github.com/moldtape/moldtape/store/verify"
)

func TestTheAuditLogIsRestoredFromItsPiecesInABucket(t *testing.T) {
	const url = "s3://" + s3test.Plain
	for _, variable := range s3test.Start(t).Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	d := NewDisk()
	a := Must(bucket.OpenWriter("/a", bucket.Options{Options: d.Options, URL: url}))
	AddSegment(a, Day1, 1, 101)
	Check(bucket.Upload(Ctx, a, nil))
	boundary := len(d.Read(disk.AuditFile))
	AddSegment(a, Day1, 101, 201)
	Check(errors.Join(bucket.Upload(Ctx, a, nil), a.Close()))

	log := d.Read(disk.AuditFile)
	clear(log[boundary-256 : boundary+256])
	d.Write(disk.AuditFile, log)
	Equal(t, "verdict", d.Verify().Verdict, store.Incomplete)
	source := Must(bucket.Open(url, bucket.Options{}))
	defer source.Close()
	Equal(t, "restored", len(Must(restore.AuditLog(d.Reader(), source, "test"))), 1)
	Equal(t, "verdict after the repair", d.Verify().Verdict, store.Intact)
}

// Two histories of one archive have a segment 1. The audit log is that of the source.
func TestACopyNeverDestroysAnotherSegmentWithItsNumber(t *testing.T) {
	name, manifest := Day1.File("000001.sst"), Day1.File(disk.ManifestFile)
	for state, harm := range map[string]func(ours, theirs *Disk){
		"sound":            func(_, _ *Disk) {},
		"damaged":          func(ours, _ *Disk) { ours.Flip(name, 800) },
		"without its seal": func(ours, _ *Disk) { ours.Write(name, ours.Read(name)[:2000]) },
		"without its line": func(ours, _ *Disk) { ours.Write(manifest, nil) },
		"with their line":  func(ours, theirs *Disk) { ours.Write(manifest, theirs.Read(manifest)) },
	} {
		ours, theirs := NewDisk(), NewDisk()
		for first, d := range map[Seq]*Disk{1: theirs, 201: ours} {
			a := d.Writer()
			AddSegment(a, Day1, first, first+200)
			Check(a.Close())
		}
		ours.Write(disk.AuditFile, theirs.Read(disk.AuditFile))
		harm(ours, theirs)
		before, a := ours.Read(name), ours.Reader()
		faults := Must(verify.Run(Ctx, a, nil, nil)).Faults
		Must(restore.Segments(Ctx, InMemory(a, Day1), faults, []*store.View{Must(theirs.Reader().LoadOne(Day1, store.FilesOnly))}, "test"))
		isKept := func(file string) bool { return bytes.Equal(ours.Read(Day1.File(file)), before) }
		Equal(t, state, slices.ContainsFunc(Must(ours.List("/a/"+Day1.Dir())), isKept), true)
	}
}
