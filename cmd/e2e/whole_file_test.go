package e2e

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// trafficOf returns a whole day of a feed, or other traffic. FEED/hole lacks one packet, and FEED/stuck repeats one number.
func trafficOf(kind string) (all [][]byte) {
	name, flaw, _ := strings.Cut(kind, "/")
	session := moldcast.Session([]byte("DAY       "))
	switch name {
	case "moldudp64":
		for q := range moldcast.Seq(30) {
			all = append(all, moldcast.AppendMessage(moldcast.AppendHeader(nil, session, q+1, 1), Message(nil, q+1)))
		}
		all = append(all, moldcast.AppendHeader(nil, session, 31, moldcast.EndCount))
	case "requests":
		return slices.Repeat([][]byte{moldcast.AppendHeader(nil, session, 5, 2)}, 30)
	case "noise":
		return slices.Repeat([][]byte{append([]byte{0x23}, make([]byte, 47)...)}, 3)
	default:
		v := newVenue(name, 1)
		day := v.startOfDay()
		for range 30 {
			if flaw == "stuck" {
				v.next = 1
			}
			day = append(day, v.data(2))
		}
		for _, d := range append(day, v.endOfDay()...) {
			all = append(all, d.bytes)
		}
	}
	if flaw == "hole" {
		return slices.Delete(all, 15, 16)
	}
	return all
}

// writeMix writes a capture file with flows of the form KIND=ADDRESS:PORT; see trafficOf.
func writeMix(path string, flows []string) error {
	var b bytes.Buffer
	w, err := capfile.NewWriter(&b, capfile.Pcap)
	if err != nil {
		return err
	}
	at := moldcast.Stamp(1_800_000_000e9)
	for _, flow := range flows {
		kind, to, _ := strings.Cut(flow, "=")
		for _, datagram := range trafficOf(kind) {
			at += 1e6
			if err := w.Write(at, netip.MustParseAddrPort(to), datagram); err != nil {
				return err
			}
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return os.WriteFile(path, b.Bytes(), 0o600)
}

// mix FILE KIND=ADDRESS:PORT... is writeMix for a script.
func mix(ts *testscript.TestScript, _ bool, args []string) {
	ts.Check(writeMix(ts.MkAbs(args[0]), args[1:]))
}

// Each feed in the files is either judged or named as unread, whatever else they hold. No command knows the feed acme.
func TestVerdictIsAboutTheWholeFiles(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	withEnd := []string{"moldudp64", "opra", "miax-mach", "cta"}
	feeds := append([]string{"acme", "b3-umdf", "euronext-optiq", "coinbase", "ice-impact", "eurex-eobi", "cme-mdp3"}, withEnd...)
	noise := []string{"noise=10.0.0.1:53", "noise=10.0.0.2:40000", "noise=224.0.1.1:123", "noise=224.0.1.129:319", "requests=10.0.0.3:26401"}
	for seed := range uint64(envtest.Size(80, 8)) {
		random, dir := envtest.Rand(seed, 95), t.TempDir()
		first := withEnd[random.IntN(len(withEnd))]
		only := []string{"", "", first}[random.IntN(3)]
		flows := append([]string{first + "=239.1.1.1:26400"}, noise[random.IntN(len(noise)):]...)
		var unread []string
		hasHole, isProved := false, true
		for _, i := range random.Perm(len(feeds))[:random.IntN(3)] {
			name, flaw := feeds[i], []string{"", "", "/hole"}[random.IntN(3)]
			if name == first {
				continue // It would be another line.
			}
			to := fmt.Sprintf("%d.1.2.%d:26400", []int{239, 10}[random.IntN(2)], i+1)
			flows = append(flows, name+flaw+"="+to)
			isProved = isProved && slices.Contains(withEnd, name)
			if name == "acme" || only != "" {
				unread = append(unread, to)
			} else if flaw != "" {
				hasHole = true
			}
		}
		slices.Sort(unread)
		random.Shuffle(len(flows), func(i, j int) { flows[i], flows[j] = flows[j], flows[i] })
		cut := random.IntN(len(flows) + 1)
		mustSucceed(t, writeMix(filepath.Join(dir, "a.pcap"), flows[:cut]))
		mustSucceed(t, writeMix(filepath.Join(dir, "b.pcap"), flows[cut:]))

		isWhole := !hasHole && len(unread) == 0
		for command, passes := range map[string]bool{"verify": isWhole && isProved, "import": isWhole} {
			stdout, stderr, code := outputs(t, dir, command, "a.pcap", "b.pcap", "--json", "--strict", "--feed="+only)
			got := Decoded[struct {
				Verdict string
				Unread  []string
			}](t, stdout)
			slices.Sort(got.Unread)
			hidesHole := hasHole && got.Verdict != "incomplete"
			misjudges := (got.Verdict == "complete") != (isWhole && isProved) || (code == 0) != passes
			if hidesHole || misjudges || !slices.Equal(got.Unread, unread) {
				t.Fatalf("seed %d: %s --feed=%s of %v and %v gives %+v, and exit code %d\n%s", seed, command, only, flows[:cut], flows[cut:], got, code, stderr)
			}
		}
	}
}

func TestConsoleNamesAnUnreadFeed(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	mustSucceed(t, writeMix(filepath.Join(dir, "two.pcap"), []string{"moldudp64=239.1.1.1:26400", "opra=239.1.1.2:26400"}))
	address := Start(t, dir, "console", "two.pcap", "--feed", "opra").Event("ready")["http"].(string)
	if out := Run(t, dir, 1, "status", address); !strings.Contains(out, "239.1.1.1:26400 may be a feed") {
		t.Errorf("the status hides the feed:\n%s", out)
	}
}
