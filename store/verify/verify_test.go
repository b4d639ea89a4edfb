package verify_test

import (
	"testing"

	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestAcknowledgementCoversOnlyKnownDamage(t *testing.T) {
	for _, file := range []string{disk.AuditFile, Day1.File(disk.ManifestFile), Day1.File("000001.sst")} {
		d := Sample()
		d.Flip(file, 8*100)
		a := d.Writer()
		Repair(a, Day1)
		Check(a.Close())
		Equal(t, "verdict", d.Verify().Verdict, "intact")
		d.Flip(file, 8*101)
		Equal(t, "verdict after another change of "+file, d.Verify().Verdict, "incomplete")
	}
}
