package config

import (
	"cmp"
	"fmt"
	"math/bits"
	"net"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/arbiter"
	"github.com/moldtape/moldtape/cmd/internal/credentials"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/admit"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// slotBytes is what one datagram takes in a ring.
const slotBytes = 2048

// slots is how many datagrams a ring holds that takes at most so many bytes: a
// power of two, as all rings.
func slots(size int64) int { return 1 << (bits.Len64(uint64(size/slotBytes)) - 1) }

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

// Capture is the configuration of each channel of n, which is valid, by the
// names that Names gives, in their order. Names of servers are resolved, files
// of logins and certificates are read; those that cannot be are what is wrong.
func (n *Node) Capture() ([]capture.Config, []Problem) {
	var ps problems
	out := make([]capture.Config, 0, len(n.Channels))
	clock, requests := mcast.NewClock(), gap.NewBudget(n.NakRateTotal, nil)
	rx, _ := mcast.ParseBackend(n.RX)
	key, err := ReadAckKey(n.AckKey)
	if err != nil {
		ps.add("ack_key", " %v", err)
	}
	for i := range n.Channels {
		c := &n.Channels[i]
		cfg := capture.Config{
			RX: rx, RingSize: int(n.RXRing),
			Channel: c.Name, Interface: c.Interface,
			NakRetry: c.NakRetry, NakRate: c.NakRate, NakBudget: c.NakBudget, Requests: requests, Clock: clock,
			Stall:    c.OnLoss == "stall",
			UntilEnd: n.UntilEnd, EndTimeout: n.EndTimeout,
			RingSlots: slots(c.RingBytes),
			Recovery:  c.Recovery, RecoveryThreshold: uint64(c.Threshold), RecoveryBytes: n.QueueBytes / 4,
			Feed: c.Feed(), HeartbeatInterval: c.HeartbeatInterval,
		}
		cfg.Acks = n.acks(c, i, key, &ps)
		if peers := (credentials.ClientFiles{Login: c.RecoveryLogin, TLS: c.RecoveryTLS, CA: c.RecoveryTLSCA}); peers != (credentials.ClientFiles{}) {
			client, err := peers.Open()
			if err != nil {
				ps.add(path("channels", i, "recovery"), ": %v", err)
				continue
			}
			cfg.DialRecovery, cfg.RecoveryUser, cfg.RecoveryPassword = client.Dial, client.User, client.Password
		}
		switch c.Start {
		case "beginning":
			cfg.Start = arbiter.Beginning
		case "live":
			cfg.Start = arbiter.Live
		}
		for _, s := range c.Lines {
			l, _ := parseLine(s)
			cfg.Lines = append(cfg.Lines, l)
		}
		for _, s := range c.Sessions {
			name, _ := moldcast.ParseSession(s)
			cfg.Sessions = append(cfg.Sessions, name)
		}
		var source uint64 // the window of the stream's source, which comes last
		for j, s := range c.Rerequest {
			addr, window, _ := parseServer(s)
			if addr == "source" {
				cfg.RerequestSource, cfg.RerequestPort, source = true, uint16(c.RerequestPort), window
				continue
			}
			a, err := ResolveServer(addr)
			if err != nil {
				ps.add(path("channels", i, "rerequest", j), " %v", err)
				continue
			}
			cfg.Rerequest, cfg.Windows = append(cfg.Rerequest, a), append(cfg.Windows, window)
		}
		cfg.Windows = append(cfg.Windows, source)
		names := c.Names()
		if c.SequenceCovers != string(moldcast.CoversLine) {
			out = append(out, cfg)
			continue
		}
		for l, name := range names {
			one := cfg
			one.Channel, one.Lines = name, cfg.Lines[l:l+1]
			out = append(out, one)
		}
	}
	return out, ps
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
