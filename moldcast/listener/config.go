package listener

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// Config configures a Listener. Only Group and OnMessage are required.
//
// The callbacks run one after another on the goroutine of Run. An error ends Run, which returns it.
// While they run, about 64 MiB of packets can wait. Further ones become a gap. If every End of Session is among them, only
// Timeout or the context ends Run.
type Config struct {
	// Group is a multicast group such as "239.255.0.1:26400", or a unicast address
	// of this host. Port 0 selects a free port; see Listener.Addr.
	Group     string
	Interface string // such as "eth1"; the default is from the routing table

	// GroupB is a second line, that is, another group with the same messages. The default of InterfaceB is Interface.
	GroupB, InterfaceB string

	Senders []netip.Addr // if set, the lines accept only these; name all sites of the venue

	// RequestServer is the HOST:PORT from which gaps are requested. Without it, a gap is
	// lost 0.1 to 0.3 s after each line has passed it. A line that is silent for 3 s does not count.
	RequestServer string
	GapTimeout    time.Duration // the longest time that a gap waits without progress; default 10 s

	// Session is the name, of 1 to 10 characters. The default is the session of the first message on a line. Until then,
	// a session is fetched or ended only if no other one has sent packets. So a Listener may take yesterday's session if that
	// alone still repeats its heartbeat or end. Set Session if that may happen, or check Summary.Session.
	Session string

	// From is the first wanted message. Set it to 1 for the whole session. With 0, the
	// delivery begins with the first packet, and earlier messages are no loss.
	From uint64

	// OnMessage receives each message once.
	OnMessage func(Message) error

	// OnLoss is called in place of messages that are lost. If it returns nil, the delivery
	// continues after them. Without it, the first loss ends Run. A long loss may hide a restart
	// of the sender, which only Summary.Doubts shows.
	OnLoss func(Loss) error

	// Flush follows each batch of messages, and is called at least every 50 ms.
	Flush func() error

	// Unordered delivers messages on arrival. Otherwise they wait for their predecessors in
	// a buffer of BufferBytes, by default 64 MiB, plus a reserve of 64 MiB.
	//
	// If the buffer and its reserve are full, the oldest gap is lost before its GapTimeout, so that no other message is. But while
	// the RequestServer is faster than the feed, as it must be after a late join, new messages are dropped and requested again.
	// Even if it then fails, no more messages are lost than the lines have lost. Without OnLoss, new ones are always dropped.
	Unordered   bool
	BufferBytes int

	Count   uint64        // ends Run after so many messages; 0 is no limit
	Timeout time.Duration // Run fails after this time without a packet or a new message of its session; 0 is never
	Log     *slog.Logger  // for warnings, such as a silent line; nil is silent

	Advanced Advanced
}

// Advanced has the further settings of `moldtape listen`. They may change in any version.
type Advanced struct {
	// Receiver has further sources of repairs, such as peers, which are recovery servers on SoupBinTCP. While the lines are
	// silent, a Listener fetches new messages from its peers. So it also receives a session that has ended.
	Receiver receiver.Config

	RX   string             // the kind of socket that receives; see mcast.ParseBackend; default "udp"
	Line mcast.ListenConfig // the buffers of each line

	OnPiece     func(moldcast.Piece) error // replaces OnMessage
	Snapshot    Snapshot                   // receives the state that the delivery begins with
	SkipsProofs bool                       // Run does not wait until possible restarts are ruled out.
}

func (c *Config) groups() []string {
	if c.GroupB == "" {
		return []string{c.Group}
	}
	return []string{c.Group, c.GroupB}
}

func (c *Config) openLines() (*mcast.Inbox, error) {
	backend, err := mcast.ParseBackend(cmp.Or(c.Advanced.RX, "udp"))
	if err != nil {
		return nil, err
	}
	var lines []mcast.ListenConfig
	interfaces := []string{c.Interface, cmp.Or(c.InterfaceB, c.Interface)}
	for i, group := range c.groups() {
		line := c.Advanced.Line
		line.Interface = interfaces[i]
		line.Senders = c.Senders
		line.IsPrompt = true
		line.Log = cmp.Or(line.Log, c.Log)
		line.Addr, err = mcast.ParseGroup(group)
		if err != nil {
			return nil, err
		}
		lines = append(lines, line)
	}
	inboxes, err := mcast.OpenInboxes([][]mcast.ListenConfig{lines}, backend)
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", strings.Join(c.groups(), " and "), err)
	}
	return inboxes[0], nil
}

// receiver translates c for package receiver, whose arbiter merges the lines and requests the gaps.
func (c *Config) receiver() (receiver.Config, error) {
	r := c.Advanced.Receiver
	if c.RequestServer != "" {
		addr, err := mcast.ResolveRemote(c.RequestServer)
		if err != nil {
			return r, fmt.Errorf("request server %s: %w", c.RequestServer, err)
		}
		r.Servers = append([]receiver.Server{{Addr: mcast.At(addr)}}, r.Servers...)
	}
	if c.Session != "" {
		session, err := moldcast.ParseSession(c.Session)
		if err != nil {
			return r, err
		}
		r.Arbiter.Sessions = []moldcast.Session{session}
	}
	r.Lines = len(c.groups())
	r.Log = c.Log
	r.Arbiter.From = moldcast.Seq(c.From)
	r.Arbiter.KeepOpen = true // A Listener stores nothing, so it could not load a closed session again.
	r.Arbiter.ProvesEarly = true
	r.Arbiter.Gap.Timeout = c.GapTimeout
	r.Arbiter.Gap.OldestFirst = !c.Unordered // An ordered delivery stands still behind the oldest gap.
	r.EnsureDefaults()
	return r, nil
}
