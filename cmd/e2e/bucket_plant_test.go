package e2e

import (
	"encoding/binary"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/verify"
)

// A plantNode stores two channels of a plant, and uploads them.
type plantNode struct {
	plant
	groups []string
}

func newPlantNode(t *testing.T, s *s3test.Server, number int, hours string) *plantNode {
	n := &plantNode{t: t, dir: machine(t, s)}
	text := "bucket: " + plainURL + "\nchannels:\n"
	for channel := 2 * number; channel < 2*number+2; channel++ {
		group := newGroup(t, channel+1)
		n.groups = append(n.groups, group)
		text += fmt.Sprintf("  - {name: c%d, lines: ['%s']%s}\n", channel, group, hours)
	}
	n.file("node.yaml", "%s", text)
	return n
}

// importDays stores days of March 2026. Each channel sends one message before the open, one at noon, and its end after the close.
func (n *plantNode) importDays(code, first, last int) {
	for day := first; day <= last; day++ {
		for _, group := range n.groups {
			for i, rest := range []string{"\x00\x01\x00\x02" + group[10:12], "\x00\x01\x00\x02" + group[10:12], "\xff\xff"} {
				header := binary.BigEndian.AppendUint64(fmt.Appendf(nil, "MARCH%02d_%s", day, group[10:12]), uint64(i+1))
				n.packets = append(n.packets, plantPacket{time.Date(2026, 3, day, 8+4*i, 0, 0, 0, time.UTC), group, append(header, rest...)})
			}
		}
	}
	n.write("days.pcap")
	Run(n.t, n.dir, code, "import", "days.pcap", "--config", "node.yaml")
}

// daysRead returns the days of which objects were requested since the last call.
func daysRead(t *testing.T, s *s3test.Server) string {
	days := map[string]bool{}
	requests := s.Requests()
	for _, r := range requests {
		if day, isOfDay := strings.CutPrefix(path.Base(path.Dir(r.Path)), "MARCH"); isOfDay {
			days[day[:2]] = true
		}
	}
	t.Logf("%d requests", len(requests))
	return strings.Join(slices.Sorted(maps.Keys(days)), " ")
}

func TestThreeNodesAreOnePlantInTheirBucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const hours = ", hours: Mon-Fri 09:00-15:00 UTC"
	s := s3test.Start(t)
	nodes := []*plantNode{newPlantNode(t, s, 0, hours), newPlantNode(t, s, 1, hours), newPlantNode(t, s, 2, "")}
	for _, n := range nodes {
		n.importDays(0, 1, 29)
	}
	wantVerdict := func(date string, code int, want store.Verdict, recordings int) {
		t.Helper()
		r := Decoded[verify.Report](t, Run(t, onBucket(t, s, plainURL), code, "verify", date, "--strict", "--json", "--tz", "UTC"))
		if r.Verdict != want || len(r.Days) != 6 || len(r.Recordings) != recordings {
			t.Errorf("%s is %s with %d channels and %d recordings, want %s with 6 and %d", date, r.Verdict, len(r.Days), len(r.Recordings), want, recordings)
		}
	}
	wantFewDays := func(command string) {
		t.Helper()
		if got, want := daysRead(t, s), "01 16 17 18 19 20"; got != want {
			t.Errorf("%s has read the days %s, want only the first and the neighbours: %s", command, got, want)
		}
	}
	s.Requests()
	wantVerdict("2026-03-18", 0, store.Complete, 6)
	wantFewDays("verify")

	args := []string{"replay", "2026-03-18", "--tz", "UTC", "--speed", "max", "--linger", "0s", "--json"}
	for channel := range 6 {
		discard := ServeAnswers(t, func(moldcast.Request) []byte { return nil }).LocalAddr()
		args = append(args, "--group", fmt.Sprintf("c%d=%v", channel, discard))
	}
	if r := replayReport(Start(t, onBucket(t, s, plainURL), args...)); r.Messages != 12 || r.Holes > 0 {
		t.Errorf("%d messages were replayed with %d holes, want 12 and none", r.Messages, r.Holes)
	}
	wantFewDays("replay")

	// The hours of a silent node show that its day is missing.
	nodes[0].importDays(0, 30, 31)
	nodes[2].importDays(0, 30, 30)
	wantVerdict("2026-03-30", 1, store.Incomplete, 4)
	nodes[1].importDays(0, 30, 31)

	// Without hours, its audit log shows the segments that have not arrived.
	s.Intercept(func(r s3test.Request) s3test.Fate {
		if r.Is(http.MethodPut, ".sst") {
			return s3test.Forbid
		}
		return s3test.Pass
	})
	nodes[2].importDays(1, 31, 31)
	wantVerdict("2026-03-30", 0, store.Complete, 6)
	wantVerdict("2026-03-31", 1, store.Intact, 4)
	s.Intercept(nil)
	nodes[2].importDays(0, 31, 31)
	wantVerdict("2026-03-31", 0, store.Complete, 6)
}

func TestADeletedRecordingHidesNoOtherInABucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	n := newPlantNode(t, s, 0, "")
	n.importDays(0, 1, 5)
	suffix := "_" + n.groups[0][10:12]
	Run(t, n.dir, 0, "prune", "c0/MARCH05"+suffix, "--reason", "test", "--config", "node.yaml")
	Run(t, onBucket(t, s, plainURL), 0, "prune", "c0/MARCH05"+suffix, "--reason", "test")
	for _, name := range []string{"c0/latest", "c0/yesterday"} {
		r := Decoded[verify.Report](t, Run(t, onBucket(t, s, plainURL), 0, "verify", name, "--json", "--tz", "UTC"))
		if len(r.Recordings) != 1 || r.Recordings[0].Ref().String() != "c0/MARCH04"+suffix {
			t.Errorf("%s is %+v", name, r.Recordings)
		}
	}
}

func TestAServerOfALargeBucketReadsADayWhenAClientNamesIt(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	var last *plantNode
	for number := range 4 {
		last = newPlantNode(t, s, number, "")
		last.importDays(0, 1, 26)
	}
	dir := onBucket(t, s, plainURL)
	writeFile(t, path.Join(dir, "server.yaml"), []byte("retransmit_listen: 127.0.0.1:0\n"))
	s.Requests()
	server := Start(t, dir, "retransmit", "--config", "server.yaml")
	asker := NewAsker(t, server.Event("ready")["retransmit"].(string))
	if got := daysRead(t, s); got != "26" {
		t.Errorf("the start has read the days %s, want only the last one", got)
	}
	for _, day := range []string{"03", "17"} {
		r := moldcast.Request{First: 1, Count: 2}
		copy(r.Session[:], "MARCH"+day+"_"+last.groups[0][10:12])
		if p, err := moldcast.Parse(asker.Ask(r, r)); err != nil || p.Session != r.Session || p.Range() != r.Range() {
			t.Errorf("%+v is answered with %v %v: %v", r, p.Session, p.Range(), err)
		}
		server.Reload()
		if got := daysRead(t, s); got != day {
			t.Errorf("a request for the day %s and a reload have read the days %s", day, got)
		}
	}
}
