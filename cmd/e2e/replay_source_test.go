package e2e

import (
	"bytes"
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
	dir := importDatagrams(t, flowtest.Encode(flowtest.Venues["ITCH"](), generatedFlow()[:100]))
	const line = "239.255.88.1:26400"
	sender := viewsOf(t, filepath.Join(dir, "archive"))[0].Senders().Addrs[0]
	capture := Start(t, dir, "capture", "--archive", "live", "--interface", "lo", "--line", line+",source="+sender.String(), "--until-end")
	capture.Event("ready")
	replay := strings.Fields("replay latest --source recorded --interface lo --speed max --linger 1h --group " + line)
	Start(t, dir, replay...)
	capture.Exit(0)
	if !bytes.Equal(Exported(t, dir, "latest"), Exported(t, dir, "latest", "--archive", "live")) {
		t.Error("the capture has other messages")
	}
	Run(t, dir, 1, replay...) // The first replay still repeats its End of Session.
}
