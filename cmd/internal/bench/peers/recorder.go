package main

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A recorder writes to the directory "step", which lasts for one run.
const (
	nodeFile    = "step/node.yaml"
	stepArchive = "step/archive"
	stepCapture = "step/capture"
)

// A recorder is a tool that writes the packets of a venue to disk: moldtape, dumpcap or tcpdump.
type recorder struct {
	name  string
	argv  []string
	ready string // is a regular expression that appears in its output when it has begun to record

	isMoldtape bool // It joins the groups and compresses by itself.

	// lost returns the share of the venue's feed that it has not recorded, after it has stopped.
	lost func(*process, *venue) float64
}

// moldtapeRecorder has the default settings, apart from its ring.
func moldtapeRecorder(ringMiB int, flags ...string) recorder {
	argv := moldtape(stepArchive, "capture", "--config", nodeFile, "--set=rx=ring", fmt.Sprintf("--set=rx_ring=%dMiB", ringMiB))
	lost := func(_ *process, v *venue) float64 { return 1 - float64(storedMessages())/float64(v.messages) }
	return recorder{name: "moldtape", argv: append(argv, flags...), ready: moldtapeReady, isMoldtape: true, lost: lost}
}

var portFilter = fmt.Sprint("udp dst port ", group.Port())

func dumpcap(ringMiB int) recorder {
	return recorder{
		name:  "`dumpcap`",
		argv:  []string{"dumpcap", "-q", "-i", receiveInterface, "-B", strconv.Itoa(ringMiB), "-w", stepCapture, "-f", portFilter},
		ready: `File: `,
		lost:  func(p *process, v *venue) float64 { return 1 - p.number(`Packets captured: (\d+)`)/float64(v.packets) },
	}
}

// tcpdump does not read the last block of its ring after a signal. So only what the kernel has dropped counts as lost.
func tcpdump(ringMiB int) recorder {
	return recorder{
		name:  "`tcpdump`",
		argv:  []string{"tcpdump", "-i", receiveInterface, "-n", "-s", "0", "-B", strconv.Itoa(ringMiB << 10), "-Z", "root", "-w", stepCapture, portFilter},
		ready: `listening on`,
		lost: func(p *process, v *venue) float64 {
			return p.number(`(\d+) packets? dropped by kernel`) / float64(v.packets)
		},
	}
}

// start returns when the recorder is ready for the lines of a venue. cleanUp kills it, and deletes its files.
func (r recorder) start(cores string, v *venue) (_ *process, cleanUp func()) {
	removeAll("step")
	check(os.Mkdir("step", 0o700))
	var memberships []int
	if r.isMoldtape {
		writeNodeFile(v)
	} else {
		memberships = join(v)
	}
	p := start(cores, r.argv)
	p.await(r.ready)
	p.waitUntilIdle()
	return p, func() {
		p.kill()
		for _, fd := range memberships {
			unix.Close(fd)
		}
		removeAll("step")
	}
}

// compress compresses the file of a recorder that has stopped, and syncs the result. It returns the CPU time of both.
func (r recorder) compress() time.Duration {
	if r.isMoldtape {
		return 0
	}
	return run([]string{"zstd", "-3", "-q", stepCapture}) + run([]string{"sync", stepCapture + ".zst"})
}

// join joins the lines for a tool that only taps the interface, since no switch would send them otherwise. The sockets have no
// port, which is the cheapest way for the kernel.
func join(v *venue) (sockets []int) {
	index := int32(must(net.InterfaceByName(receiveInterface)).Index)
	for _, c := range v.channels {
		fd := must(unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0))
		sockets = append(sockets, fd)
		for _, line := range c.lines {
			check(unix.SetsockoptIPMreqn(fd, unix.IPPROTO_IP, unix.IP_ADD_MEMBERSHIP, &unix.IPMreqn{Multiaddr: line.As4(), Ifindex: index}))
		}
	}
	return sockets
}

func writeNodeFile(v *venue) {
	text := []byte("channels:\n")
	for _, c := range v.channels {
		text = fmt.Appendf(text, "  - name: %s\n    feed: %s\n    lines:\n", c.name, v.feed.Framing.Name)
		for _, line := range c.lines {
			text = fmt.Appendf(text, "      - %v:%d,interface=%s,source=%v\n", line, group.Port(), receiveInterface, senderAddr)
		}
	}
	check(os.WriteFile(nodeFile, text, 0o600))
}

func storedMessages() (messages int) {
	argv := moldtape(stepArchive, "sessions", "--json")
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stderr = os.Stderr
	var recordings []struct{ Messages int }
	check(json.Unmarshal(must(cmd.Output()), &recordings))
	for _, r := range recordings {
		messages += r.Messages
	}
	return messages
}
