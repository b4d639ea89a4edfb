package replay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store/userfile"
)

// This file opens the sockets of a replay before it starts. Each stream goes to one or more lines, which are addresses such
// as the groups A and B. Connect gives each stream a Sender for its lines, with the impairments (loss, delay and so on)
// that the user has configured.

// CheckNames returns an error if receivers could not tell two streams apart.
func CheckNames(streams []Stream) error {
	for i, a := range streams {
		for _, b := range streams[i+1:] {
			shared := slices.IndexFunc(a.Lines, func(l netip.AddrPort) bool { return slices.Contains(b.Lines, l) })
			if shared >= 0 && !mayShareLine(&a, &b) {
				return fmt.Errorf("%v and %v would both be session %s on %v", a.View.Ref(), b.View.Ref(), a.Session, a.Lines[shared])
			}
		}
	}
	return nil
}

// mayShareLine reports whether two streams may go to the same address. They may if their session names differ, or if one is
// sent after the other. Native streams, which keep the packet format of their venue, have two further exceptions.
func mayShareLine(a, b *Stream) bool {
	if a.Session != b.Session || a.takesTurnsWith(b) {
		return true
	}
	if !a.Native() || !b.Native() {
		return false
	}
	sameChannel := a.View.Ref().Channel == b.View.Ref().Channel // The venue has sent these to one group too.
	hasNoName := isRaw(a.View) || isRaw(b.View)                 // Raw datagrams carry no session name that could clash.
	return sameChannel || hasNoName
}

// An Impairment is the loss, delay and so on of the line with one name, in each stream.
type Impairment struct {
	Line   string // "A" or "B"; empty for all lines that have no Impairment of their own
	Config impair.Config
}

// UnmarshalText reads the text form of impair.Config, which may also contain line=A or line=B.
func (m *Impairment) UnmarshalText(text []byte) error {
	var rest []string
	for part := range strings.SplitSeq(string(text), ",") {
		line, namesLine := strings.CutPrefix(part, "line=")
		isKnown := line == "A" || line == "B"
		switch {
		case !namesLine:
			rest = append(rest, part)
		case m.Line != "" || !isKnown:
			return errors.New("want either line=A or line=B")
		default:
			m.Line = line
		}
	}
	return m.Config.UnmarshalText([]byte(strings.Join(rest, ",")))
}

// ErrImpairment is wrapped by the errors of Connect for impairments that do not fit the lines.
var ErrImpairment = errors.New("wrong impairment")

// NetworkConfig configures a Network.
type NetworkConfig struct {
	Socket    mcast.SendConfig // for all sockets; Log must be set, and Addr is ignored
	Frames    bool             // send Ethernet frames instead of using UDP sockets; see mcast.Frames
	Impair    []Impairment
	ImpairLog string         // the file that lists impaired packets; may be empty
	Files     userfile.Rules // for ImpairLog
}

// Network holds the sockets and the impaired lines of a replay.
type Network struct {
	cfg     NetworkConfig
	sockets map[route]*mcast.InOrder
	frames  *mcast.Frames // nil unless NetworkConfig.Frames is set
	log     *impairLog
}

// A route says what a socket is for. Without a source, the address is that of this host.
type route struct {
	source netip.Addr
	to     netip.AddrPort
}

// Connect opens one socket for each address in Stream.Lines, and sets the Sender and the Cuts of each stream. A raw stream,
// whose datagrams have no sequence numbers, is not impaired if there are numbered streams too, because a receiver cannot
// request its losses.
func Connect(streams []Stream, c NetworkConfig) (_ *Network, err error) {
	n := &Network{cfg: c, sockets: map[route]*mcast.InOrder{}}
	if err := checkLines(streams, c.Impair); err != nil {
		return nil, err
	}
	if c.ImpairLog != "" {
		n.log, err = createImpairLog(c.ImpairLog, c.Files)
		if err != nil {
			return nil, err
		}
	}
	if c.Frames {
		n.frames = mcast.OpenFrames(c.Socket)
	}
	hasNumbered := slices.ContainsFunc(streams, func(s Stream) bool { return !s.isUnnumbered() })
	for i := range streams {
		impairments := c.Impair
		if hasNumbered && streams[i].isUnnumbered() {
			impairments = nil
		}
		streams[i].Sender, err = n.connect(&streams[i], i, impairments)
		if err != nil {
			n.Close()
			return nil, err
		}
	}
	return n, nil
}

// checkLines rejects lines and impairments that cannot be what the user means.
func checkLines(streams []Stream, impairments []Impairment) error {
	for _, s := range streams {
		if len(s.Lines) > 1 && s.Lines[0] == s.Lines[1] {
			return fmt.Errorf("%w: lines A and B both go to %v; want different addresses", ErrConfig, s.Lines[0])
		}
	}
	for i, m := range impairments {
		for _, f := range m.Config.Script {
			if !slices.ContainsFunc(streams, func(s Stream) bool { return s.hasSomeOf(f.Messages) }) {
				return fmt.Errorf("%w: drop=%v would lose nothing; want stored messages within %v", ErrImpairment, f.Messages, streams[0].Range)
			}
		}
		if m.Line == "B" && !slices.ContainsFunc(streams, func(s Stream) bool { return len(s.Lines) > 1 }) {
			return fmt.Errorf("%w: there is no line B", ErrImpairment)
		}
		if slices.ContainsFunc(impairments[:i], func(o Impairment) bool { return o.Line == m.Line }) {
			return fmt.Errorf("%w: two apply to the same line; want one for all lines, or one with line=A and one with line=B", ErrImpairment)
		}
	}
	return nil
}

// hasSomeOf reports whether s plays any stored message of r.
func (s *Stream) hasSomeOf(r moldcast.Range) bool {
	r = r.Intersect(s.Range)
	return slices.ContainsFunc(s.View.Coverage(), func(stored moldcast.Range) bool { return !stored.Intersect(r).Empty() })
}

// connect returns the Sender of a stream. The index is the stream's place among all streams.
func (n *Network) connect(s *Stream, index int, impairments []Impairment) (Sender, error) {
	var links []Link
	for i, addr := range s.Lines {
		socket, err := n.socket(route{s.Source, addr})
		if err != nil {
			return nil, fmt.Errorf("cannot send to %v: %w", addr, err)
		}
		link := Link{Name: moldcast.LineName(i), Next: socket}
		if c := impairmentOf(impairments, link.Name); !c.Harmless() {
			link.label = LineReport{Session: s.View.Ref().String(), Line: link.Name, Impairment: c.String()}
			s.Cuts = append(s.Cuts, c.Script...)                                    // Packets are split at these ranges, so that drop= loses nothing else.
			c.Seed = impair.Derive(impair.Derive(c.Seed, uint64(i)), uint64(index)) // Each line and stream loses other packets.
			link.Line = impair.New(c)
		}
		links = append(links, link)
	}
	if len(links) == 1 && links[0].Line == nil {
		return links[0].Next, nil // A single line without impairment needs only its socket.
	}
	return NewImpaired(links, n.log.recorder(s.View.Ref())), nil
}

// impairmentOf returns the impairment that names a line, or else the one for all lines.
func impairmentOf(impairments []Impairment, line string) (c impair.Config) {
	for _, m := range impairments {
		if m.Line == line {
			return m.Config
		} else if m.Line == "" {
			c = m.Config
		}
	}
	return c
}

// socket returns the socket for a route. Streams with the same route share it.
func (n *Network) socket(r route) (*mcast.InOrder, error) {
	if s, ok := n.sockets[r]; ok {
		return s, nil
	}
	dial := mcast.DialInOrder
	if n.frames != nil {
		dial = n.frames.Dial
	}
	c := n.cfg.Socket
	c.Addr = r.to
	c.Source = r.source
	s, err := dial(c)
	if err != nil {
		return nil, err
	}
	n.sockets[r] = s
	return s, nil
}

// Close closes the sockets. It returns an error if the impairment log is incomplete.
func (n *Network) Close() error {
	for _, s := range n.sockets {
		s.Close()
	}
	if n.frames != nil {
		n.frames.Close()
	}
	return n.log.close()
}
