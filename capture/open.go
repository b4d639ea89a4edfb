package capture

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/capture/arbiter"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/mcast"
)

// New opens the sockets of a channel; it captures from Run on. Errors wrap
// ErrConfig, or say which line cannot be received and why.
func New(cfg Config) (*Channel, error) {
	channels, err := Open([]Config{cfg})
	if err != nil {
		return nil, err
	}
	return channels[0], nil
}

// Open is New for several channels. Lines of different channels may share a
// socket, where they have group and port in common; they are told apart by
// source or interface, and must differ there. Nothing is open after an error.
func Open(cfgs []Config) (channels []*Channel, err error) {
	defer func() {
		if err != nil {
			for _, c := range channels {
				c.Close()
			}
			channels = nil
		}
	}()
	for _, cfg := range cfgs {
		c, err := newChannel(cfg)
		if err != nil {
			return channels, err
		}
		channels = append(channels, c)
	}
	if err := openLines(channels); err != nil {
		return channels, err
	}
	for _, c := range channels {
		if err := c.openAsks(); err != nil {
			return channels, err
		}
		if len(c.cfg.Acks.To) > 0 {
			if c.acks, err = newAcker(&c.cfg); err != nil {
				return channels, err
			}
		}
	}
	return channels, nil
}

// newChannel is a channel without sockets.
func newChannel(cfg Config) (*Channel, error) {
	cfg.EnsureDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	c := &Channel{
		cfg: cfg, clock: cfg.Clock, inbox: mcast.NewInbox(),
		ask: make(chan func()), wants: make(chan wanted, maxWants), ended: make(chan struct{}), stopped: make(chan struct{}),
		cold:    newCold(),
		servers: slices.Clone(cfg.Rerequest),
	}
	if cfg.RerequestSource {
		c.servers = append(c.servers, netip.AddrPort{})
	}
	onLoss := arbiter.Record
	if cfg.Stall {
		onLoss = arbiter.Stall
	}
	arb, err := arbiter.New(arbiter.Config{
		Channel: cfg.Channel, Lines: len(cfg.Lines), Servers: len(c.servers), Sessions: cfg.Sessions,
		Start: cfg.Start, OnLoss: onLoss, Feed: cfg.Feed,
		Gap: gap.Config{Windows: cfg.Windows, HeartbeatInterval: cfg.HeartbeatInterval, RetryMin: cfg.NakRetry, Budget: cfg.NakBudget, MaxRequest: cfg.MaxRequest, RequestsPerSecond: cfg.NakRate, Shared: cfg.Requests, Seed: cfg.Seed},
	}, output{c})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c.arb = arb
	return c, nil
}

// openLines opens the sockets of all lines: as few as can be.
func openLines(channels []*Channel) error {
	listen := make([][]mcast.ListenConfig, len(channels))
	for i, c := range channels {
		for j, l := range c.cfg.Lines {
			ifname := l.Interface
			if ifname == "" && l.Addr.Addr().IsMulticast() {
				ifname = c.cfg.Interface
			}
			name := moldcast.LineName(j)
			if len(channels) > 1 {
				name = c.cfg.Channel + "/" + name
			}
			listen[i] = append(listen[i], mcast.ListenConfig{
				Addr: l.Addr, Interface: ifname, Source: l.Source, Name: name,
				RecvBuffer: c.cfg.RecvBuffer, RingSize: c.cfg.RingSize, Log: c.cfg.Log,
			})
		}
	}
	inboxes, err := mcast.OpenInboxes(listen, channels[0].cfg.RX)
	if err != nil {
		if len(channels) == 1 {
			err = fmt.Errorf("channel %s: %w", channels[0].cfg.Channel, err)
		}
		return err
	}
	for i, c := range channels {
		c.inbox = inboxes[i]
	}
	return nil
}

// openAsks opens the socket that requests go out of.
func (c *Channel) openAsks() error {
	if len(c.servers) == 0 {
		return nil
	}
	conn, err := mcast.Listen(mcast.ListenConfig{RecvBuffer: c.cfg.RecvBuffer, Log: c.cfg.Log})
	if err != nil {
		return fmt.Errorf("channel %s: socket for requests: %w", c.cfg.Channel, err)
	}
	c.asks = conn
	c.inbox.Attach(conn, moldcast.AnswerLine)
	return nil
}
