package e2e

import (
	"bufio"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/books/live"
)

var openOrders = flag.Uint64("orders", usualOrders, "the open orders in the test of the memory of snapshots")

const usualOrders, orderSymbols = 1_250_000, 5000

// openOrder is a day of ITCH in which no order ends. It begins with a system event and the symbols.
func openOrder(b []byte, seq moldcast.Seq) []byte {
	be := binary.BigEndian
	symbol := uint16(1 + seq%orderSymbols)
	header := func(kind byte, locate uint16) []byte {
		return be.AppendUint64(be.AppendUint16(append(b, kind), locate), uint64(10*time.Hour)+uint64(seq))
	}
	switch {
	case seq == 1:
		return append(header('S', 0), 'O')
	case seq <= 1+orderSymbols:
		return fmt.Appendf(header('R', symbol), "S%-7dQN\x00\x00\x00\x64NCZ PNN1N\x00\x00\x00\x00N", symbol)
	}
	b = be.AppendUint64(header('A', symbol), uint64(seq))
	b = fmt.Appendf(b, "B\x00\x00\x00\x64S%-7d", symbol)
	return be.AppendUint32(b, uint32(100_000+100*(seq/orderSymbols%50)))
}

// For the figures of the manual, run:
//
//	MOLDTAPE_LONG=1 go test ./cmd/e2e -run SixSnapshots -v -orders 5000000
func TestSixSnapshotsAndALiveBookNeedLittleMoreMemoryThanOne(t *testing.T) {
	envtest.LongOnly(t)
	dir := t.TempDir()
	config := "archive: a\nserve: true\nhttp: 127.0.0.1:0\nchannels: [{name: itch, lines: ['127.0.0.1:0'], snapshot_listen: ['127.0.0.1:0']}]\n"
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	p := Start(t, dir, "capture", "--config", "node.yaml")
	ready := p.Event("ready")
	n := &orderNode{t: t, http: ready["http"].(string), line: DialLines(t, ready)[0], next: 1}
	n.glimpse = ready["channels"].([]any)[0].(map[string]any)["snapshot"].([]any)[0].(string)
	n.send(moldcast.Seq(*openOrders) + orderSymbols + 1)
	n.takeSnapshots(1)
	one := peakMemory(t, p.Cmd.Process.Pid)
	check := func(what string, limit float64) {
		peak := peakMemory(t, p.Cmd.Process.Pid)
		t.Logf("%s: %d MB, and one snapshot: %d MB", what, peak/1e6, one/1e6)
		if float64(peak) > limit*float64(one) {
			t.Errorf("want at most %v times as much", limit)
		}
	}
	n.takeSnapshots(6)
	check("six snapshots", 1.3)
	n.openLiveBook()
	n.takeSnapshots(6)
	check("six with a live book", 1.3)
	if *openOrders != usualOrders { // A busy machine exceeds the time limit of the console.
		for range 3 {
			envtest.Eventually(t, "the console has all books", n.listsSymbols)
		}
		check("also the console's books", 2)
	}
	p.Signal(syscall.SIGKILL) // A seal would only take time.
}

// An orderNode records the messages of openOrder.
type orderNode struct {
	t             *testing.T
	http, glimpse string
	line          *net.UDPConn
	next          moldcast.Seq
}

// send returns when more messages are stored. It repeats what the socket has dropped.
func (n *orderNode) send(count moldcast.Seq) {
	const perPacket, window = 200, 100_000
	end := n.next + count
	envtest.Eventually(n.t, "the orders are stored", func() bool {
		for q := n.next; q < min(end, n.next+window); q += perPacket {
			_, _ = n.line.Write(PacketOf(openOrder, q, min(q+perPacket, end)))
		}
		time.Sleep(50 * time.Millisecond) // Too many repetitions would fill the node's buffers.
		n.next = max(1, moldcast.Seq(DurableAt(n.t, n.http)))
		return n.next == end
	})
}

// takeSnapshots logs in each client at another message. None reads before the last has logged in.
func (n *orderNode) takeSnapshots(clients int) {
	var all errgroup.Group
	loggedIn := make(chan struct{})
	for range clients {
		n.send(1)
		conn, err := net.Dial("tcp", n.glimpse)
		if err != nil {
			n.t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "\x00\x2fL%46d", 1)
		earliest := n.next
		all.Go(func() error {
			<-loggedIn
			return readOpenOrders(conn, earliest)
		})
	}
	close(loggedIn)
	if err := all.Wait(); err != nil {
		n.t.Fatal(err)
	}
}

// readOpenOrders checks that a snapshot has exactly the orders before the message that it names.
func readOpenOrders(conn net.Conn, earliest moldcast.Seq) error {
	go func() {
		for err := error(nil); err == nil; time.Sleep(time.Second) {
			_, err = conn.Write([]byte{0, 1, 'R'})
		}
	}()
	in, frame := bufio.NewReaderSize(conn, 1<<16), make([]byte, 256)
	for next := uint64(2 + orderSymbols); ; {
		if _, err := io.ReadFull(in, frame[:2]); err != nil {
			return err
		}
		if _, err := io.ReadFull(in, frame[:frame[1]]); err != nil {
			return err
		}
		switch string(frame[:2]) {
		case "SA":
			if id := binary.BigEndian.Uint64(frame[12:]); id != next {
				return fmt.Errorf("got the order %d, want %d", id, next)
			}
			next++
		case "SG":
			if named, _ := strconv.ParseUint(strings.TrimSpace(string(frame[2:22])), 10, 64); named != next || next < uint64(earliest) {
				return fmt.Errorf("the orders end before %d, the snapshot before %d, and the login was at %d", next, named, earliest)
			}
			return nil
		}
	}
}

// openLiveBook waits for a live book. The node keeps the books afterwards.
func (n *orderNode) openLiveBook() {
	conn, _, err := websocket.DefaultDialer.Dial("ws://"+n.http+"/live?symbols=S1", nil)
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	for f := (live.Frame{}); f.Seq+1 < n.next; {
		if err := conn.ReadJSON(&f); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *orderNode) listsSymbols() bool {
	code, _, _ := Get(n.http, "/book?recording=itch/E2E&symbols")
	return code == http.StatusOK
}
