package e2e

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/mdp/mdptest"
)

// packetsOf joins the group of a variable.
func packetsOf(name string) <-chan []byte {
	socket := must(mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort(os.Getenv("MOLDTAPE_" + name)), Interface: "lo"}))
	packets := make(chan []byte, 1<<16)
	go func() {
		for ds := make([]mcast.Datagram, 1); must(socket.ReadBatch(ds)) > 0; {
			packets <- bytes.Clone(ds[0].Data)
		}
	}()
	return packets
}

// runLevelsHandler builds the price books of CME. It starts and recovers only with the snapshot loop, and writes the books at
// SIGTERM. With the switch gap it ignores losses, and with idle it ignores the whole line. With position, it
// writes only the number that it has reached, and with only-loop, it takes its books from each round.
func runLevelsHandler(switches []string) {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	loop := "SNAPSHOT_GROUP"
	if slices.Contains(switches, "by-order") {
		loop = "ORDERS_GROUP"
	}
	definitionLoop, snapshots, line := packetsOf("DEFINITION_GROUP"), packetsOf(loop), packetsOf("GROUP")
	number := binary.LittleEndian.Uint32
	var definitions [][]byte
	books, round := mdptest.NewHandler(), mdptest.NewHandler()
	waiting := map[uint32][]byte{}
	for isDefined := false; ; {
		select {
		case p := <-definitionLoop:
			isDefined = isDefined || len(definitions) > 0 && number(p) == 1
			if !isDefined && int(number(p)) == len(definitions)+1 {
				definitions = append(definitions, p)
			}
		case p := <-snapshots:
			if !isDefined || books.Total > 0 && len(waiting) == 0 && !slices.Contains(switches, "only-loop") {
				round = mdptest.NewHandler()
				continue
			}
			if number(p) == 1 {
				round = mdptest.NewHandler(definitions...)
			}
			round.Read(p)
			if len(round.Books) == round.Total && round.Last >= books.Last {
				books, round = round, mdptest.NewHandler()
				maps.DeleteFunc(waiting, func(q uint32, _ []byte) bool { return q <= books.Last })
			}
		case p := <-line:
			if number(p) > books.Last && !slices.Contains(switches, "idle") {
				waiting[number(p)] = p
			}
			if slices.Contains(switches, "gap") && books.Total > 0 {
				books.Last = number(p) - 1
			}
		case <-stop:
			text := fmt.Appendln(nil, len(books.Books), "books")
			for _, id := range slices.Sorted(maps.Keys(books.Books)) {
				text = fmt.Appendln(text, id, books.Books[id])
			}
			if slices.Contains(switches, "position") {
				text = fmt.Appendln(nil, "last packet", books.Last)
			}
			must(0, os.WriteFile(os.Getenv("MOLDTAPE_OUTPUT"), text, 0o644))
			return
		}
		for books.Total > 0 && waiting[books.Last+1] != nil {
			books.Last++
			books.Read(waiting[books.Last])
			delete(waiting, books.Last)
		}
	}
}

const levelsHandler = " --against-clean --start-time 1s --timeout 3s -- HANDLER levels {group} {definition_group} {output} "

const generatedLevels = "--feed cme-mdp3" + levelsHandler

// The handlers must keep up with the loop, so this test does not run beside others.
func TestACMEHandlerStartsAndRecoversWithTheRealLoop(t *testing.T) {
	envtest.LongOnly(t)
	wantVerdicts(t, map[string]string{
		"--only late-join,second-gap " + generatedLevels + "{snapshot_group}": "^pass clean.*pass late-join.*pass second-gap",
		"--only gap --seed 5 " + generatedLevels + "{snapshot_group} gap":     "^pass clean.*fail gap: the output differs",
	})
}

// Each case takes about ten seconds of CPU time. On a busy host, an idle handler may load from another round in each run.
func TestUnusualCMEHandlersAreJudgedWithTheRealLoop(t *testing.T) {
	envtest.ExploreOnly(t)
	t.Parallel()
	wantVerdicts(t, map[string]string{
		"--only gap " + generatedLevels + "{snapshot_group} idle":           `^fail clean: the output does not depend on the feed.*"560 books.*skip gap`,
		"--only gap " + generatedLevels + "{orders_group} by-order":         "^pass clean.*pass gap",
		"--only gap " + generatedLevels + "{snapshot_group} position":       `^fail clean: .* without the messages 401.*"last packet 10000.*skip gap`,
		"--only gap " + generatedLevels + "{snapshot_group} idle only-loop": "^pass clean.*pass gap",
	})
}

func TestARecordingOfCMEHasItsLoopOnlyWithItsSchema(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, _ := cmeArchive(t)
	const line = " --only late-join" + levelsHandler + "{snapshot_group}"
	sideBySide(t, map[string]string{"stored": "es --from-seq 500", "given": "es.pcap --schema cme.xml"}, func(t *testing.T, _, source string) {
		own := t.TempDir()
		mustSucceed(t, os.CopyFS(own, os.DirFS(dir)))
		wantText(t, judge(t, own, 0, source+line), "^pass clean.*pass late-join")
	})
	p := startJudge(t, dir, "es.pcap"+line)
	p.Exit(2)
	if got := p.Stderr.String(); !strings.Contains(got, "--schema FILE") {
		t.Errorf("the error is %q", got)
	}
}
