package capture

import (
	"cmp"
	"errors"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
)

// MaxLines is the largest number of lines in one channel.
const MaxLines = 16

// A Line is one of the redundant copies in which a venue sends a feed. They are named A, B and so on.
type Line struct {
	Addr      netip.AddrPort // IPv4 group and port to join, or a unicast address to bind
	Interface string         // to join on; empty: Config.Interface
	Senders   []netip.Addr   // if any, only datagrams from these addresses are received
	Standby   bool           // it may be silent while other lines deliver
	Tap       bool           // it only observes packets, as on a mirror port; see mcast.ListenConfig.Tap
}

func (l Line) String() string {
	s := l.Addr.String()
	if l.Interface != "" {
		s += ",interface=" + l.Interface
	}
	if len(l.Senders) > 0 {
		s += "," + mcast.SourceOptions(l.Senders)
	}
	if l.Tap {
		s += ",tap"
	}
	if l.Standby {
		s += ",standby"
	}
	return s
}

// IsUnicast reports whether the line binds an address of this host.
func (l Line) IsUnicast() bool { return !l.Tap && !l.Addr.Addr().IsMulticast() }

// On returns l with the interface of its channel, unless it has its own or binds a unicast address.
func (l Line) On(iface string) Line {
	if !l.IsUnicast() {
		l.Interface = cmp.Or(l.Interface, iface)
	}
	return l
}

// Socket returns the settings of the line's socket that depend only on l and on the source of its times.
func (l Line) Socket(timestamps moldcast.TimeSource) mcast.ListenConfig {
	return mcast.ListenConfig{Addr: l.Addr, Interface: l.Interface, Senders: l.Senders, Tap: l.Tap, Timestamps: timestamps}
}

// Overlaps reports whether l and o would receive the same datagrams on one socket.
func (l Line) Overlaps(o Line) bool {
	sameSocket := l.Addr == o.Addr && l.Addr.Port() != 0 && l.Interface == o.Interface && l.Tap == o.Tap
	return sameSocket && mcast.ShareSenders(l.Senders, o.Senders)
}

// Config configures one channel.
type Config struct {
	Channel   string // its name
	Lines     []Line // 1 to MaxLines
	Interface string // of the groups and taps that name none; empty lets the system choose
	Receiver  receiver.Config
	Acks      AckConfig // where durable messages are acknowledged; the zero value sends nothing

	// Remotes repeats the servers of Receiver and Acks, so that the channel can report one whose name does not resolve.
	Remotes []mcast.Remote

	// Calendar, if it is set, says when packets are expected. A Node stores it in the archive, and replaces it at each Reload.
	Calendar hours.Calendar

	// SessionLasts and Zone divide time into periods, together with the Calendar. The defaults are the feed's value, and UTC.
	SessionLasts moldcast.Lasts
	Zone         *time.Location

	// A Node compares these two to find out whether a channel has changed. Settings describes what the user has
	// written. Inputs has a comparable value for each thing that the host has provided, such as a password.
	Settings string
	Inputs   map[string]any

	// JoinsWithPeers applies if the capture starts in the middle of a session. The messages that it has missed are then no hole,
	// provided that a peer (another moldtape node) has started too late for them as well.
	JoinsWithPeers bool

	// RecordLines also keeps each line as received, in the channels CHANNEL.A, CHANNEL.B and so on.
	RecordLines bool

	UntilEnd   bool          // stop when all sessions have ended and are repaired
	EndTimeout time.Duration // stop with ErrEndTimeout after this time without a packet; 0 is no limit

	RX       mcast.Backend // sockets or a receive ring; a Node uses the value of the first channel for all
	RingSize int           // bytes of a receive ring; default mcast.DefaultRingSize

	// Delay is how long packets may accumulate in a receive ring; see DelayFor. All channels of a Node must have the same one.
	Delay time.Duration

	// FDStore, if set, passes the sockets to the next process, so that a restart loses no
	// packet. All channels of a Node must have the same one.
	FDStore mcast.FDStore
}

// DelayFor returns Config.Delay for a node whose messages must be durable within sync. Messages would only wait for the next sync
// anyway, so the node reads its rings just before it, and needs one wake-up for both. A node that requests or answers gets no
// delay, because somebody waits for it.
func DelayFor(requestsOrAnswers bool, sync time.Duration) time.Duration {
	if requestsOrAnswers {
		return 0
	}
	return min(sync, store.DefaultSync) / 10 * 9 // The rest is left for the work on the packets.
}

// ErrEndTimeout is wrapped by the error of a Run that Config.EndTimeout has ended.
var ErrEndTimeout = errors.New("no packet for the end_timeout of")

// socketBuffer is the size in bytes that is requested for the kernel's buffer of each line.
const socketBuffer = 32 << 20

// listen returns the settings for the socket of each line. Set several if the node has other channels, so that errors name this one.
func (c *Config) listen(several bool) (lines []mcast.ListenConfig) {
	for i, l := range c.Lines {
		line := l.On(c.Interface).Socket(c.Receiver.Timestamps.Source)
		line.Name = moldcast.LineName(i)
		line.RecvBuffer = socketBuffer
		line.RingSize = c.RingSize
		line.Log = c.Receiver.Log
		line.FDStore = c.FDStore
		if c.FDStore != nil { // The kernel must buffer the packets of a whole restart.
			line.RecvBuffer = max(socketBuffer, line.RingSize)
		}
		if several {
			line.Name = c.Channel + "/" + line.Name
		}
		lines = append(lines, line)
	}
	return lines
}
