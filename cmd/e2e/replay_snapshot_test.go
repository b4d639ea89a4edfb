package e2e

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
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

// A snapshotDay is an archive with a generated day, and a handler that joins it by snapshot.
type snapshotDay struct {
	t         *testing.T
	protocol  string
	datagrams []flowtest.Datagram
	messages  [][]byte
	dir       string
	password  string
	session   string // in the login of GLIMPSE
	refreshes string // NYSE's group
}

func forEachSnapshotService(t *testing.T, test func(*testing.T, snapshotDay)) {
	t.Parallel()
	for protocol, login := range map[string]string{"ITCH": "user:secret", "PITCH": "0001:FIRM:secret", "Pillar": "FIRM"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			d := snapshotDay{t: t, protocol: protocol, dir: t.TempDir(), password: "secret", session: "FLOW", refreshes: newGroup(t, 12)}
			d.datagrams = flowtest.Encode(flowtest.Venues[protocol](), generatedFlow())
			writeDatagrams(t, filepath.Join(d.dir, "day.pcap"), d.datagrams)
			Run(t, d.dir, 0, "import", "day.pcap", "--channel", "day")
			d.messages = storedMessages(t, d.dir)
			writeFile(t, filepath.Join(d.dir, "login"), []byte(login))
			test(t, d)
		})
	}
}

// withService returns the arguments of a command with the venue's service. listen is its flag for requests.
func (d snapshotDay) withService(command, listen string) []string {
	service := map[string]string{
		"ITCH":   "--snapshot-listen 127.0.0.1:0,login=login",
		"PITCH":  "--snapshot-listen 1@127.0.0.1:0,login=login",
		"Pillar": fmt.Sprintf("--snapshot-group %s %s 127.0.0.1:0,login=login,answers=%s", d.refreshes, listen, newGroup(d.t, 13)),
	}
	return strings.Fields(command + " --interface lo " + service[d.protocol])
}

// serve starts such a command, and returns its ready event.
func (d snapshotDay) serve(command, listen string) map[string]any {
	return Start(d.t, d.dir, d.withService(command, listen)...).Event("ready")
}

func (d snapshotDay) snapshot(ready map[string]any) snapshottest.Snapshot {
	addr := ready["retransmit"]
	if ports, ok := ready["snapshot"].([]any); ok {
		addr = ports[0]
	}
	c := snapshottest.Dial(d.t, addr.(string))
	defer c.Close()
	switch d.protocol {
	case "ITCH":
		return c.Glimpse("user", d.password, d.session)
	case "PITCH":
		return c.Spin("0001", "FIRM", d.password)
	}
	receive := joinGroup(d.t, d.refreshes)
	if status := c.RequestNYSE(snapshottest.Refresh, 0, "FIRM"); status != '0' {
		d.t.Fatalf("the status is %q", status)
	}
	return c.ReadRefresh(receive)
}

// join checks the books of a new handler, and returns the first message that its snapshot lacks.
func (d snapshotDay) join(ready map[string]any) uint64 {
	s := d.snapshot(ready)
	s.WantBooks(d.t, d.protocol, d.messages[:s.Next-1], d.messages[s.Next-1:])
	return s.Next
}

func TestAHandlerJoinsARunningReplayWithASnapshot(t *testing.T) {
	envtest.LongOnly(t)
	forEachSnapshotService(t, func(t *testing.T, d snapshotDay) {
		line, start := newGroup(t, 11), d.datagrams[len(d.datagrams)/2].First
		live := joinGroup(t, line)
		ready := d.serve(fmt.Sprintf("replay latest --group %s --from-seq %d --linger 1h", line, start), "--retransmit-listen")
		for len(live()) <= 20 { // a heartbeat
		}
		if next := d.join(ready); next <= start {
			t.Errorf("the snapshot lacks message %d, although %d was received", next, start)
		}
	})
}

func TestAHandlerJoinsAReplayAtRandomMoments(t *testing.T) {
	envtest.LongOnly(t)
	forEachSnapshotService(t, func(t *testing.T, d snapshotDay) {
		ready := d.serve("replay latest --set paused=true --http 127.0.0.1:0 --group "+newGroup(t, 11), "--retransmit-listen")
		control := &driven{t: t, http: ready["http"].(string)}
		random := envtest.Rand(63, 1)
		moments := d.datagrams[10:] // NYSE sends no refresh before its first symbol.
		for range 20 {
			want := moments[random.IntN(len(moments))].First
			control.post(fmt.Sprint("seek?seq=", want))
			if next := d.join(ready); next != want {
				t.Fatalf("the snapshot lacks message %d, want %d", next, want)
			}
		}
	})
}

func TestRetransmitServesTheSnapshotOfTheNewestMessage(t *testing.T) {
	envtest.LongOnly(t)
	feeds := map[string]string{"ITCH": "moldudp64", "PITCH": "cboe-pitch", "Pillar": "nyse-pillar"}
	forEachSnapshotService(t, func(t *testing.T, d snapshotDay) {
		ready := d.serve("retransmit --channel day --feed "+feeds[d.protocol], "--listen")
		if next := d.join(ready); next != uint64(len(d.messages)+1) {
			t.Errorf("the snapshot lacks message %d of %d", next, len(d.messages))
		}
	})
}

func TestASpinServerHasTheNetworksAndLoginsOfTheRequestServer(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.store("pitch", "cboe-pitch", orderFlow("PITCH"), newGroup(t, 11))
	p.file("login", "0001:FIRM:secret\n")
	const command = "retransmit --feed cboe-pitch --channel pitch --interface lo --allow 127.0.0.1/32 --snapshot-listen 127.0.0.1:0"
	ready := Start(t, p.dir, strings.Fields(command+" --listen 127.0.0.1:0,login=login,answers="+newGroup(t, 13))...).Event("ready")
	for _, c := range []struct{ from, password, want string }{
		{"127.0.0.1", "secret", "\x03\x02A"},
		{"127.0.0.1", "guess", "\x03\x02N"},
		{"127.0.0.2", "secret", ""},
	} {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.from)}}
		conn, err := dialer.Dial("tcp", ready["snapshot"].([]any)[0].(string))
		mustSucceed(t, err)
		mustSucceed(t, conn.SetDeadline(time.Now().Add(Hang)))

		// The server may have closed the connection, so only the response counts.
		_, _ = conn.Write(fmt.Appendf([]byte{30, 0, 1, 0, 0, 0, 0, 0, 22, 1}, "0001FIRM  %-10s", c.password))
		_, _ = io.CopyN(io.Discard, conn, 8)
		got, _ := io.ReadAll(io.LimitReader(conn, 3))
		if string(got) != c.want {
			t.Errorf("%s with the password %s got %q, want %q", c.from, c.password, got, c.want)
		}
		conn.Close()
	}
}

func TestBothCommandsSendCMEsLoopsWithoutOrders(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.store("es", "cme-mdp3", cmeFeed(50), newGroup(t, 11))
	for command, want := range map[string]uint32{
		"replay es --group 127.0.0.1:9 --from-seq 21 --set paused=true --http 127.0.0.1:0": 20,
		"retransmit --feed cme-mdp3 --channel es":                                          50,
	} {
		snapshots, definitions := newGroup(t, 12), newGroup(t, 13)
		nextSnapshot, nextDefinition := joinGroup(t, snapshots), joinGroup(t, definitions)
		Start(t, p.dir, strings.Fields(command+" --interface lo --snapshot-group "+snapshots+",definitions="+definitions)...).Event("ready")
		const templateAt, blockAt = 16, 22
		if d := nextSnapshot(); d[templateAt] != 52 || binary.LittleEndian.Uint32(d[blockAt:]) != want {
			t.Errorf("%s: want the snapshot of packet %d, got %x", command, want, d)
		}
		if d := nextDefinition(); d[templateAt] != 54 {
			t.Errorf("%s: want the definition of a future, got %x", command, d)
		}
	}
}
