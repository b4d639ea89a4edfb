package e2e

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/taptest"
)

const tappedGroup = "239.255.77.1:26400"

func tappedFrame(packet []byte) []byte {
	return taptest.UDPFrame(netip.MustParseAddrPort("10.1.2.3:4000"), netip.MustParseAddrPort(tappedGroup), packet)
}

// startOnMirror starts a capture on the interface of a taptest.Mirror, and returns its HTTP address.
func startOnMirror(t *testing.T, dir, options string, more ...string) (p *Process, http string) {
	t.Helper()
	args := []string{"capture", "--line", tappedGroup + ",interface=tap,source=10.1.2.3" + options, "--http", "127.0.0.1:0", "--until-end", "--strict"}
	p = Start(t, dir, append(args, more...)...)
	return p, p.Event("ready")["http"].(string)
}

// The frames of each switch come plain, with tags, and in tunnels.
func TestTapStoresMirroredFramesWithTheTimesOfTheirSwitch(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	const messages = 50
	m := taptest.NewMirror(t)
	wrappers := slices.Sorted(maps.Keys(taptest.Wrappers))
	for _, source := range []string{"host", "metamako", "hpt", "arista"} {
		dir := t.TempDir()
		p, http := startOnMirror(t, dir, ",tap", "--set", "timestamps="+source)
		start := time.Now().Add(-time.Minute).UnixNano()
		timeOf := func(q moldcast.Seq) int64 { return start + int64(q)*1_000_003 }
		send := func(q moldcast.Seq, packet []byte) {
			frame := tappedFrame(packet)
			if source != "host" {
				frame = taptest.Stampers[source](frame, timeOf(q))
			}
			m.Send(taptest.Wrappers[wrappers[int(q)%len(wrappers)]](frame))
		}
		for q := moldcast.Seq(1); q <= messages; q++ {
			send(q, Packet(q, q+1))
		}
		WaitStatus(t, http, func(s map[string]any) bool { return Number(t, s, "messages") == messages })
		WaitStatus(t, http, func(s map[string]any) bool { return s["sockets"].([]any)[0].(map[string]any)["tap"] == true })
		send(messages+1, Control(messages+1, moldcast.EndCount))
		p.Exit(0)
		m.WantSilence()
		WantComplete(t, dir, messages+1)
		if source == "host" {
			continue
		}
		for line := range strings.Lines(Run(t, dir, 0, "cat", "E2E", "--json")) {
			got := Decoded[struct {
				Seq  moldcast.Seq
				Time time.Time
			}](t, line)
			if got.Time.UnixNano() != timeOf(got.Seq) {
				t.Errorf("%s: want the time %v in %s", source, time.Unix(0, timeOf(got.Seq)).UTC(), line)
			}
		}
	}
}

// Two captures receive the same frames at the same time, so the load of the machine affects both.
func TestSoakTapCostsLittleMoreThanAnOrdinaryLine(t *testing.T) {
	soakOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	const packets, rate = 500_000, 50_000
	m := taptest.NewMirror(t)
	ordinary, ordinaryHTTP := startOnMirror(t, t.TempDir(), "")
	passive, passiveHTTP := startOnMirror(t, t.TempDir(), ",tap")
	ordinaryStart, passiveStart := ordinary.CPU(), passive.CPU()
	pacer := Pacer{Rate: rate}
	for q := moldcast.Seq(1); q <= packets; q++ {
		pacer.Wait(q)
		frame := tappedFrame(Packet(q, q+1))
		copy(frame, "\x01\x00\x5e\x7f\x4d\x01") // An ordinary line needs the group's Ethernet address.
		m.Send(frame)
	}
	for _, http := range []string{ordinaryHTTP, passiveHTTP} {
		WaitStatus(t, http, func(s map[string]any) bool { return Number(t, s, "messages") == packets })
	}
	ordinaryCPU, passiveCPU := ordinary.CPU()-ordinaryStart, passive.CPU()-passiveStart
	t.Logf("CPU time of a packet: %.2f µs on an ordinary line, %.2f µs on a tap", ordinaryCPU*1e6/packets, passiveCPU*1e6/packets)
	if ratio := passiveCPU / ordinaryCPU; ratio > 1.2 {
		t.Errorf("a tap costs %.2f times as much", ratio)
	}
}
