package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/admit"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/retransmit/credentials"
	"github.com/moldtape/moldtape/store"
)

// StoreOptions returns the options of the archive. n must be valid.
func (n *Node) StoreOptions() store.Options {
	// The store reads 0 as its default, so an explicit 0 becomes the nearest value.
	const never = 100 * 365 * 24 * time.Hour
	o := store.Options{
		Sync: max(n.Sync, time.Nanosecond), SegmentSize: n.SegmentSize, SegmentTime: cmp.Or(n.SegmentTime, never),
		QueueBytes: n.QueueBytes,
	}
	if n.MaxBytes > 0 {
		// The journal counts against the limit, and must not displace all segments.
		o.SegmentSize = min(o.SegmentSize, max(n.MaxBytes/4, store.MinSegmentSize))
	}
	if n.MinFree != Unset {
		o.MinFree = max(n.MinFree, 1)
	}
	return o
}

// Retention is what is to be removed; false: nothing ever.
func (n *Node) Retention() (store.Retention, bool) {
	return store.Retention{Keep: n.Keep, MaxBytes: n.MaxBytes}, n.Keep >= 0 || n.MaxBytes >= 0
}

// Admission returns the limits for clients. The node must be valid.
func (n *Node) Admission() admit.Config {
	allow, _ := ParseAllow(n.Allow)
	return Admission(allow, n.RatePerClient, n.RateTotal)
}

// Duty is which requests are answered.
func (n *Node) Duty() retransmit.Duty {
	if n.RetransmitDuty == DutyBeyondWindow {
		return retransmit.BeyondWindow
	}
	return retransmit.Always
}

// The values of RetransmitDuty.
const (
	DutyAlways       = "always"
	DutyBeyondWindow = "beyond-window"
)

// Admission converts configured limits. An explicit rate per client applies to
// clients on this host, too.
func Admission(allow []netip.Prefix, perClient, total Rate) admit.Config {
	c := admit.Config{Allow: allow, Client: cmp.Or(perClient.Requests, admit.Unlimited), Total: cmp.Or(total.Requests, admit.Unlimited)}
	if perClient.Explicit {
		c.Loopback = c.Client
	}
	return c
}

// Feed is what the sender of c does.
func (c *Channel) Feed() moldcast.Feed {
	return moldcast.Feed{
		Covers: moldcast.Covers(c.SequenceCovers), Increments: moldcast.Increments(c.Increments), Restart: moldcast.Restart(c.Restart),
		Heartbeats: moldcast.Heartbeats(c.Heartbeats), Snapshot: moldcast.Snapshot(c.Snapshot),
	}
}

// Names are those under which c is recorded: its own, or one for each line that
// has numbers of its own.
func (c *Channel) Names() []string {
	if c.SequenceCovers != string(moldcast.CoversLine) {
		return []string{c.Name}
	}
	names := make([]string, len(c.Lines))
	for i := range names {
		names[i] = c.Name + "." + moldcast.LineName(i)
	}
	return names
}

// Capture returns the configuration of each channel, in the order of Names. n must
// be valid. The problems are names that do not resolve and files that cannot be read.
func (n *Node) Capture() (out []capture.Config, _ []Problem) {
	var ps problems
	clock, requests := mcast.NewClock(), gap.NewLimit(n.NakRateTotal)
	rx, _ := mcast.ParseBackend(n.RX)
	key, err := ReadAckKey(n.AckKey)
	if err != nil {
		ps.add("ack_key", " %v", err)
	}
	for i := range n.Channels {
		c := &n.Channels[i]
		cfg := capture.Config{
			RX: rx, RingSize: int(n.RXRing), Interface: c.Interface, UntilEnd: n.UntilEnd, EndTimeout: n.EndTimeout,
			Acks: n.acks(c, i, key, &ps), Receiver: c.receiver(i, &ps),
		}
		for _, s := range c.Lines {
			l, _ := parseLine(s)
			cfg.Lines = append(cfg.Lines, l)
		}
		for line, name := range c.Names() {
			one := cfg
			one.Channel, one.Receiver.Clock, one.Receiver.Arbiter.Gap.Pace = name, clock, gap.NewPace(c.NakRate, requests)
			if c.Feed().Covers == moldcast.CoversLine {
				one.Lines = cfg.Lines[line : line+1]
			}
			out = append(out, one)
		}
	}
	return out, ps
}

// receiver returns the receiver of the channel with the index i.
func (c *Channel) receiver(i int, ps *problems) receiver.Config {
	cfg := receiver.Config{Framing: feed.MoldUDP64{Feed: c.Feed()}, Arbiter: arbiter.Config{
		Heartbeat: c.HeartbeatInterval,
		Gap:       gap.Config{Retry: c.NakRetry, Budget: c.NakBudget, Threshold: uint64(c.Threshold)},
	}}
	if c.OnLoss == "stall" {
		cfg.Arbiter.Gap.Budget = gap.Forever
	}
	if c.Start == "beginning" || c.Start == "" && len(c.Rerequest)+len(c.Recovery) > 0 {
		cfg.Arbiter.From = 1
	}
	for _, s := range c.Sessions {
		name, _ := moldcast.ParseSession(s)
		cfg.Arbiter.Sessions = append(cfg.Arbiter.Sessions, name)
	}
	for j, s := range c.Rerequest {
		server, err := RequestServer(s, uint16(c.RerequestPort))
		if err != nil {
			ps.add(path("channels", i, "rerequest", j), " %v", err)
		}
		cfg.Servers = append(cfg.Servers, server)
	}
	client, err := credentials.ClientFiles{Login: c.RecoveryLogin, TLS: c.RecoveryTLS, CA: c.RecoveryTLSCA}.Open()
	if err != nil {
		ps.add(path("channels", i, "recovery"), ": %v", err)
		return cfg
	}
	cfg.Peers = receiver.Peers{Addrs: c.Recovery, User: client.User, Password: client.Password, Dial: client.Dial}
	return cfg
}

// RequestServer resolves HOST:PORT or "source", with an optional ",window=N".
func RequestServer(s string, sourcePort uint16) (receiver.Server, error) {
	addr, window, err := parseServer(s)
	server := receiver.Server{Addr: netip.AddrPortFrom(netip.Addr{}, sourcePort), Window: window}
	if err == nil && addr != "source" {
		server.Addr, err = ResolveServer(addr)
	}
	return server, err
}

// ResolveServer looks up host:port with a port that can be sent to.
func ResolveServer(s string) (netip.AddrPort, error) {
	if err := serverAddr(s); err != nil {
		return netip.AddrPort{}, err
	}
	a, err := net.ResolveUDPAddr("udp4", s)
	if err != nil || a.IP == nil || a.Port == 0 {
		return netip.AddrPort{}, fmt.Errorf("%q: want the host:port of a server, IPv4", s)
	}
	ap := a.AddrPort()
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port()), nil
}
