package capture

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/store/compare"
)

func TestDiffNamesTheLossesAndTheChangeOfTwoCaptures(t *testing.T) {
	testenv.LongOnly(t)
	t.Parallel()
	record := func(lost, changed moldcast.Seq) (dir string) {
		message := func(b []byte, q moldcast.Seq) []byte {
			b = e2e.Message(b, q)
			if q == changed {
				b[len(b)-1]++
			}
			return b
		}
		packet := func(first, next moldcast.Seq) []byte { return e2e.PacketOf(message, first, next) }
		dir = t.TempDir()
		c := e2e.StartRecorder(t, dir, "--until-end", "--nak-budget", "20ms")
		e2e.SendAll(c.Line, packet, 1, lost-1)
		e2e.SendAll(c.Line, packet, lost+33, 1000)
		c.Ended(1001, c.Line)
		c.Exit(0)
		return dir
	}
	here, there := record(201, 0), record(607, 777)
	out := e2e.Run(t, here, 1, "diff", "E2E", "--with", filepath.Join(there, "archive"), "--json")
	r := e2e.Decoded[compare.Report](t, out).Recordings[0]
	got := fmt.Sprint(r.OnlyHere.List, r.OnlyThere.List, r.Different.List, r.Neither.List, r.First.Seq, r.Equal, r.Lead.EarlierHere)
	if want := "[{607 639  unrecoverable}] [{201 233 unrecoverable }] [{777 777  }] [] 777 933 933"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
