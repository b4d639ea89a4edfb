package e2e

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/feed/flowtest"
	"github.com/moldtape/moldtape/retransmit/venue/snapshottest"
)

// joinGroup returns a function that receives the next datagram of a group.
func joinGroup(t *testing.T, group string) func() []byte {
	lo, err := net.InterfaceByName("lo")
	mustSucceed(t, err)
	conn, err := net.ListenMulticastUDP("udp4", lo, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(group)))
	mustSucceed(t, err)
	t.Cleanup(func() { conn.Close() })
	mustSucceed(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	return func() []byte {
		b := make([]byte, 1500)
		n, err := conn.Read(b)
		mustSucceed(t, err)
		return b[:n]
	}
}

func TestAHandlerJoinsARunningReplayWithASnapshot(t *testing.T) {
	t.Parallel()
	for protocol, login := range map[string]string{"ITCH": "user:secret", "PITCH": "0001:FIRM:secret", "Pillar": "FIRM"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			day := flowtest.Encode(flowtest.Venues[protocol](), generatedFlow())
			dir, line, refreshes := importDatagrams(t, day), newGroup(t, 11), newGroup(t, 12)
			writeFile(t, filepath.Join(dir, "login"), []byte(login))
			service := "--snapshot-listen 127.0.0.1:0,login=login"
			if protocol == "Pillar" {
				service = fmt.Sprintf("--snapshot-group %s --retransmit-listen 127.0.0.1:0,login=login,answers=%s", refreshes, newGroup(t, 13))
			}
			live, start := joinGroup(t, line), day[len(day)/2].First
			args := fmt.Sprintf("replay latest --interface lo --group %s --from-seq %d --linger 1h --set tx=udp %s", line, start, service)
			ready := Start(t, dir, strings.Fields(args)...).Event("ready")
			for len(live()) <= 20 { // a heartbeat
			}

			var s snapshottest.Snapshot
			switch protocol {
			case "ITCH":
				s = snapshottest.Dial(t, ready["snapshot"].([]any)[0].(string)).Glimpse("user", "secret", "FLOW")
			case "PITCH":
				s = snapshottest.Dial(t, ready["snapshot"].([]any)[0].(string)).Spin("0001", "FIRM", "secret")
			default:
				receive, c := joinGroup(t, refreshes), snapshottest.Dial(t, ready["retransmit"].(string))
				if status := c.RequestNYSE(snapshottest.Refresh, 0, "FIRM"); status != '0' {
					t.Fatalf("the status is %q", status)
				}
				s = c.ReadRefresh(receive)
			}
			if s.Next <= start {
				t.Fatalf("the snapshot lacks message %d, although %d was received", s.Next, start)
			}
			messages := storedMessages(t, dir)
			joined, whole := snapshottest.NewBook(protocol), snapshottest.NewBook(protocol)
			joined.Apply(s.Messages...)
			whole.Apply(messages[:s.Next-1]...)
			joined.Want(t, whole)
			if protocol == "Pillar" { // A refresh does not have the feed's second.
				joined.Second = whole.Second
			}
			joined.Apply(messages[s.Next-1:]...)
			whole.Apply(messages[s.Next-1:]...)
			joined.Want(t, whole)
		})
	}
}
