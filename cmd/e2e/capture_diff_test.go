package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/compare"
)

func TestDiffNamesTheLossesAndTheChangeOfTwoCaptures(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	record := func(lost, changed moldcast.Seq) (dir string) {
		message := func(b []byte, q moldcast.Seq) []byte {
			b = Message(b, q)
			if q == changed {
				b[len(b)-1]++
			}
			return b
		}
		packet := func(first, next moldcast.Seq) []byte { return PacketOf(message, first, next) }
		dir = t.TempDir()
		c := StartRecorder(t, dir, "--until-end", "--gap-timeout", "20ms")
		SendAll(c.Line, packet, 1, lost-1)
		SendAll(c.Line, packet, lost+33, 1000)
		c.Ended(1001, c.Line)
		c.Exit(0)
		return dir
	}
	here, there := record(201, 0), record(607, 777)
	out := Run(t, here, 1, "diff", "E2E", "--with", filepath.Join(there, "archive"), "--json")
	r := Decoded[compare.Report](t, out).Recordings[0]
	got := fmt.Sprint(r.OnlyHere.List, r.OnlyThere.List, r.Different.List, r.Neither.List, r.First.Seq, r.Equal, r.Lead.EarlierHere)
	if want := "[{607 639  unrecoverable}] [{201 233 unrecoverable }] [{777 777  }] [] 777 933 933"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
