package restore_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/restore"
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
	Equal(t, "verdict", d.Verify().Verdict, "incomplete")
	source := Must(bucket.Open(url, bucket.Options{}))
	defer source.Close()
	Equal(t, "restored", len(Must(restore.AuditLog(d.Reader(), source, "test"))), 1)
	Equal(t, "verdict after the repair", d.Verify().Verdict, "intact")
}
