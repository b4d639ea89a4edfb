package e2e

import (
	"bytes"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
)

// The capture admits only the sender of the recording, which is no address of this host.
func TestAReplayKeepsTheRecordedSenderUnlessItsGroupIsInUse(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	envtest.IP(t, "link set lo up")
	dir := t.TempDir()
	writeDatagrams(t, filepath.Join(dir, "made-up.pcap"), flowtest.Encode(flowtest.Venues["ITCH"](), generatedFlow()[:100]))
	day, err := os.ReadFile(filepath.Join(dir, "made-up.pcap"))
	mustSucceed(t, err)
	madeUp, sender := netip.MustParseAddr("192.0.2.123"), netip.MustParseAddr("10.0.184.123") // Both give the same checksums.
	writeFile(t, filepath.Join(dir, "day.pcap"), bytes.ReplaceAll(day, madeUp.AsSlice(), sender.AsSlice()))
	Run(t, dir, 0, "import", "day.pcap")
	const line = "239.255.88.1:26400"
	capture := Start(t, dir, "capture", "--archive", "live", "--interface", "lo", "--line", line+",source="+sender.String(), "--until-end")
	capture.Event("ready")
	replay := strings.Fields("replay latest --source recorded --interface lo --speed max --linger 1h --group " + line)
	Start(t, dir, replay...)
	capture.Exit(0)
	if !bytes.Equal(Exported(t, dir, "latest"), Exported(t, dir, "latest", "--archive", "live")) {
		t.Error("the capture has other messages")
	}
	Run(t, dir, 1, replay...) // The first replay still repeats its End of Session.
	Run(t, dir, 2, strings.Fields("replay made-up.pcap --source recorded --interface lo --group 239.255.88.2:26400")...)
}
