package e2e

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit/venue/snapshottest"
)

const loadTime = 2 * time.Second

// A handler is the feed handler that the tests of conformance judge. Its arguments are
// the feed and switches. A switch with the name of a scenario has the fault of that scenario.
// With the switch loads, it only buffers and sorts for loadTime. The switches after that one then take effect.
// While it loads, hasty makes it exit at End of Session, and discards makes it buffer nothing. With reloads, it loads after each snapshot.
type handler struct {
	feed     string
	switches []string
	packets  chan []byte
	out      *bufio.Writer
	server   net.Conn
	book     *snapshottest.Book // nil unless it has the switch book

	session         moldcast.Session
	next, head, end moldcast.Seq
	waiting         map[moldcast.Seq][][]byte
	last            feed.Packet // the newest of the session

	requested            moldcast.Range
	isRepairing          bool
	isLoading            bool
	loaded               <-chan time.Time
	hasSnapshot          bool
	requestedAt, arrival time.Time
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (h *handler) has(name string) bool { return slices.Contains(h.switches, name) }

func runHandler(args []string) {
	if args[0] == "levels" {
		runLevelsHandler(args[1:])
		return
	}
	h := &handler{feed: args[0], switches: args[1:], packets: make(chan []byte), waiting: map[moldcast.Seq][][]byte{}}
	output := os.Getenv("MOLDTAPE_OUTPUT")
	if h.has("no-output") {
		output = os.DevNull
	}
	if h.has("queue") {
		h.packets = make(chan []byte, 1<<16)
	}
	h.out = bufio.NewWriterSize(must(os.Create(output)), 16<<20)
	defer h.out.Flush()
	if h.has("unstable") {
		fmt.Fprintln(h.out, os.Getpid())
	}
	h.session = must(moldcast.ParseSession(os.Getenv("MOLDTAPE_SESSION")))
	must(fmt.Sscan(os.Getenv("MOLDTAPE_FIRST"), &h.next))
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	for _, group := range []string{"ANSWERS", "GROUP_B", "GROUP"} {
		h.join(group)
	}
	if h.has("loop") {
		h.awaitLoops()
	}
	if h.has("book") {
		h.clearBook()
		defer h.writeBook()
	}
	if h.usesSnapshots() && !h.has("late-join") && !h.has("lazy") && !h.has("very-lazy") {
		h.takeSnapshot()
	}
	if h.has("queue") {
		time.Sleep(3 * time.Second) // It reads its socket, but shows nothing of its work.
	}
	h.isLoading = h.has("never-loads")
	if i := slices.Index(h.switches, "loads"); i >= 0 {
		h.switches = h.switches[:i]
		h.load()
	}
	h.loop(stop, args[1:])
}

func (h *handler) load() {
	h.isLoading = true
	h.loaded = time.After(loadTime)
}

func (h *handler) loop(stop <-chan os.Signal, allSwitches []string) {
	for ticks := time.Tick(10 * time.Millisecond); !h.isDone(); h.repair() {
		select {
		case <-h.loaded:
			h.isLoading = false
			h.deliver()
			h.switches = allSwitches
		case packet := <-h.packets:
			h.receive(packet)
			if h.isLoading && h.has("trusts-buffer") && h.head < 370 { // A busy host needs long to reach the fault.
				h.load()
			}
		case <-ticks:
			if !h.has("buffered") {
				h.out.Flush()
			}
		case <-stop:
			return
		}
	}
}

func (h *handler) usesSnapshots() bool { return h.has("book") && !h.has("replay") }

// awaitLoops begins after the packet that CME's snapshot loop names.
func (h *handler) awaitLoops() {
	const lastProcessedAt = 22
	ds := make([]mcast.Datagram, 1)
	for _, name := range []string{"DEFINITION_GROUP", "SNAPSHOT_GROUP"} {
		socket := must(mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort(os.Getenv("MOLDTAPE_" + name)), Interface: "lo"}))
		defer socket.Close()
		must(socket.ReadBatch(ds))
	}
	h.next = moldcast.Seq(binary.LittleEndian.Uint32(ds[0].Data[lastProcessedAt:])) + 1
}

func (h *handler) isDone() bool {
	hasEnded := h.end != 0 && (h.next >= h.end || h.has("end-gap") || h.isLoading && h.has("hasty"))
	hasEnded = hasEnded || h.has("exits") && h.next > 10_000 // That saves the timeout where a feed has no end.
	isSilent := h.next > 400 && time.Since(h.arrival) > 3*time.Second
	stays := h.has("new-session") || h.has("continues")
	return hasEnded && !stays || isSilent && h.has("silence")
}

func (h *handler) join(name string) {
	c := mcast.ListenConfig{Addr: netip.MustParseAddrPort(os.Getenv("MOLDTAPE_" + name)), Interface: "lo", RecvBuffer: 200 << 10}
	if h.has("burst") {
		c.RecvBuffer = 4 << 10
	}
	socket := must(mcast.Listen(c))
	go func() {
		for ds := make([]mcast.Datagram, 1); must(socket.ReadBatch(ds)) > 0; {
			if name == "ANSWERS" && h.has("deaf") {
				select {}
			}
			if name != "GROUP_B" || !h.has("failover") {
				h.packets <- bytes.Clone(ds[0].Data)
			}
		}
	}()
}

func (h *handler) receive(b []byte) {
	if h.has("slow") || h.has("burst") {
		time.Sleep(time.Millisecond) // The line can send a packet each 80 µs.
	}
	var p feed.Packet
	framing := must(feed.ByName(h.feed))
	err := framing.Parse(b, &p)
	if err != nil && h.has("cut-packet") {
		err = framing.Parse(append(b, "garbage"...), &p)
	}
	if err != nil || !h.accepts(&p) || p.Kind == moldcast.Heartbeat && h.has("tail-gap") {
		return
	}
	if p.Kind == moldcast.Heartbeat && p.First <= 1 && h.next > 1 { // It is of the answer group.
		return
	}
	if p.Kind == moldcast.End {
		h.end = p.First
	}
	if h.has("lazy") && p.Kind == moldcast.Data && !h.hasSnapshot {
		time.Sleep(300 * time.Millisecond) // The line could pass the fault meanwhile.
		h.takeSnapshot()
	}
	if h.has("very-lazy") && p.First > 40 && !h.hasSnapshot {
		time.Sleep(2 * time.Second) // It buffers some packets first.
		h.takeSnapshot()
	}
	if isOld := p.Kind == moldcast.Data && p.Range().Next <= h.next; isOld && h.isRepairing && h.has("old-packets") {
		h.request(h.requested)
	}
	if h.jumpsTo(&p) {
		h.next = p.First
	}
	if p.Kind == moldcast.Heartbeat && h.has("clean") {
		h.next++
	}
	h.arrival = time.Now()
	h.last = p
	h.head = max(h.head, p.Range().Next)
	discards := h.isLoading && h.has("discards")
	for q := p.First; p.Msgs.Len() > 0; q++ {
		message := p.Msgs.Next()
		if q >= h.next && !discards && (h.waiting[q] == nil || h.has("double-feed") || h.has("trusts-buffer")) {
			h.waiting[q] = append(h.waiting[q], message)
		}
	}
	h.deliver()
}

func (h *handler) accepts(p *feed.Packet) bool {
	isNew := p.Session != h.session && p.Session != moldcast.Session{}
	followsSessions := h.has("continues") || h.feed == recovery.IEX && !h.has("new-session")
	if isNew && p.First == 1 && followsSessions {
		h.session = p.Session
		h.next, h.head, h.end = 1, 1, 0
		return true
	}
	return !isNew || h.has("other-session")
}

// jumpsTo reports whether a switch makes the handler continue with p, which is wrong.
func (h *handler) jumpsTo(p *feed.Packet) bool {
	switch r := p.Range(); {
	case h.has("gap"), h.has("burst") && h.next > 400:
		return r.First > h.next
	case h.has("late-join"):
		return h.head <= 1 // A heartbeat of the answer group may come first. It has the number 1.
	case h.has("duplicate"):
		return r.Next == h.next
	case h.has("overlap"):
		return r.Contains(h.next)
	case h.has("lagging-copy"):
		return r.Next+15 < h.next
	}
	return h.has("reorder")
}

func (h *handler) deliver() {
	for ; h.waiting[h.next] != nil && !h.isLoading; h.next++ {
		if h.next > 9990 && h.has("drops-tail") {
			continue
		}
		for _, message := range h.waiting[h.next] {
			if h.book != nil {
				h.book.Apply(message)
			} else if h.has("text") {
				fmt.Fprintf(h.out, "%d %d\n", h.next, len(message))
			} else {
				h.out.Write(moldcast.AppendMessage(nil, message))
			}
		}
		delete(h.waiting, h.next)
	}
}

func (h *handler) repair() {
	gap := moldcast.Range{First: h.next, Next: h.next}
	for gap.Next < h.head && h.waiting[gap.Next] == nil && gap.Len() < 100 {
		gap.Next++
	}
	isPending := h.requested.Contains(gap.First)
	if h.feed == moldcast.DefaultFeed && !h.has("long-gap") { // An answer has one packet.
		isPending = h.requested.First == gap.First
	}
	if h.feed != moldcast.DefaultFeed && h.has("long-gap") { // It sends one request for a gap of any length.
		isPending = !h.requested.Empty()
	}
	waited := time.Since(h.requestedAt)
	neverRepeats := h.has("lost-answer") || h.has("long-gap")
	wasRepairing := h.isRepairing
	h.isRepairing = !gap.Empty()
	switch {
	case gap.Empty(), h.isLoading, h.has("reorder"), h.has("burst") && h.next > 400:
	case h.usesSnapshots() && !h.has("requests"):
		if h.hasSnapshot {
			h.takeSnapshot()
		}
	case h.has("second-gap") && wasRepairing && gap.First > h.requested.Next: // It trusts what it has buffered.
		h.next = gap.Next
		h.deliver()
	case h.has("double-feed") && len(h.waiting[gap.Next]) == 1: // Its goroutines could pass the answer on before the copy.
	case isPending && h.has("slow-answer"):
		h.next = gap.Next
		h.deliver()
	case !isPending, h.has("storm"), waited > 300*time.Millisecond && !neverRepeats:
		isFirst := h.requestedAt.IsZero()
		h.requested = gap
		h.requestedAt = time.Now()
		h.request(gap)
		if isFirst && h.has("pauses") {
			time.Sleep(2 * time.Second) // This is longer than an answer is held by default.
		}
	}
}

func (h *handler) request(gap moldcast.Range) {
	first, last := uint32(gap.First), uint32(gap.Next-1)
	login := recovery.Login{SubID: "0001", User: "USER", Password: "PASS"}
	switch h.feed {
	case recovery.Cboe:
		h.send("tcp", recovery.CboeLogin{Login: login}.Append(nil),
			recovery.CboeRequest{Unit: uint8(h.last.Unit), First: first, Count: uint16(gap.Len())}.Append(nil))
	case recovery.NYSE:
		if h.has("unknown") {
			h.send("tcp", nil, append([]byte{20, 0, 11, 1, 15: 0}, 4, 0, 77, 0))
			return
		}
		h.send("tcp", nil, recovery.NYSERequest{First: first, Last: last, SourceID: "USER"}.Append(nil))
	case recovery.CME:
		h.server = nil
		if h.has("core") && !isCoreServer() {
			return
		}
		h.send("tcp", recovery.CMEClientMessage{Kind: recovery.CMELogon, Login: login}.Append(nil),
			recovery.CMEClientMessage{Kind: recovery.CMERequest, Channel: 310, ID: "1", First: first, Last: last}.Append(nil))
	case recovery.IEX:
		session, _ := recovery.IEXSessionNumber(h.session)
		protocol := uint16(h.last.Datagram[2]) | uint16(h.last.Datagram[3])<<8
		h.send("udp", nil, recovery.IEXRequest{Protocol: protocol, Channel: 1, Session: session, Ranges: []moldcast.Range{gap}}.Append(nil))
	default:
		r := moldcast.Request{Session: h.session, First: gap.First, Count: uint16(gap.Len())}
		if h.has("garbles") {
			r.Count = 0
		}
		if h.has("no-session") {
			r.Session = moldcast.Session{}
		}
		h.send("udp", nil, moldcast.AppendRequest(nil, r))
	}
}

// isCoreServer logs on to CME's server, and reports whether the response has the core schema.
// It leaves in any case.
func isCoreServer() bool {
	server := must(net.Dial("tcp", os.Getenv("MOLDTAPE_REQUESTS")))
	defer server.Close()
	must(server.Write(recovery.CMEClientMessage{Kind: recovery.CMELogon}.Append(nil)))
	frames := bufio.NewScanner(server)
	frames.Split(recovery.SplitCMEServer)
	return frames.Scan() && must(recovery.ParseCMEServer(frames.Bytes())).Schema == recovery.CMECore
}

func (h *handler) send(network string, login, request []byte) {
	if h.server == nil {
		h.server = must(net.Dial(network, os.Getenv("MOLDTAPE_REQUESTS")))
		request = append(login, request...)
		if !h.has("deaf") && !h.has("blocks") {
			go h.readAnswers(network, h.server)
		}
	}
	if _, err := h.server.Write(request); err != nil {
		h.server = nil
	}
	if h.has("blocks") {
		answer := make([]byte, 1<<16)
		h.receive(answer[:must(h.server.Read(answer))])
	}
}

func (h *handler) readAnswers(network string, server net.Conn) {
	defer server.Close()
	answers := bufio.NewScanner(server)
	answers.Buffer(make([]byte, 1<<20), 1<<20)
	answers.Split(func(b []byte, atEOF bool) (int, []byte, error) {
		if h.feed == recovery.CME {
			return recovery.SplitCMEServer(b, atEOF)
		}
		return len(b), append([]byte(nil), b...), nil
	})
	for answers.Scan() {
		if network == "udp" {
			h.packets <- answers.Bytes()
		} else if m, _ := recovery.ParseCMEServer(answers.Bytes()); h.feed == recovery.CME && m.Kind == recovery.CMEData {
			h.packets <- bytes.Clone(m.Packet)
		}
	}
}
