package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/userfile"
)

// This file turns checked keys into the options of the packages that do the work: the store, retention, admission of
// clients, and the capture and receiver of each channel. Where a key's 0 means "none" and an option's 0 means "default", it
// translates between them.
//
// Storage, Requests, Node and Channel are groups of keys, and Config has them all. c.Wrong(key, err) returns an error that
// names the key. c.Defaults has the keys that apply to every channel.

// StoreOptions returns the options of a capture's archive.
func (c *Config) StoreOptions() store.Options {
	s := &c.Storage
	// The store reads 0 as its default, so an explicit 0 becomes the nearest value.
	const never = 100 * 365 * 24 * time.Hour
	o := store.Options{
		Sync: max(s.Sync, time.Nanosecond), SegmentSize: int64(s.SegmentSize),
		SegmentTime: cmp.Or(s.SegmentTime, never), QueueBytes: int64(s.QueueBytes), MinFree: c.Reserve().MinFree,
	}
	if s.MaxBytes > 0 {
		// The journal grows to SegmentSize, and counts against max_bytes. A quarter of that limit leaves room for segments.
		o.SegmentSize = min(o.SegmentSize, max(int64(s.MaxBytes)/4, store.MinSegmentSize))
	}
	return o
}

// Reserve returns the free space that a command leaves.
func (c *Config) Reserve() userfile.Reserve {
	r := userfile.Reserve{Archive: c.ArchiveName()}
	if c.MinFree != nil {
		r.MinFree = max(int64(*c.MinFree), 1) // min_free: 0 becomes 1 byte, because 0 would select the default of up to 1 GiB.
	}
	return r
}

// Retention returns what a capture deletes, and false if it deletes nothing.
func (s *Storage) Retention() (retention.Rules, bool) {
	const noLimit = -1
	return retention.Rules{Keep: cmp.Or(s.Keep, noLimit), MaxBytes: int64(cmp.Or(s.MaxBytes, noLimit))}, s.Keep > 0 || s.MaxBytes > 0
}

// Admission returns the limits for clients. An explicit rate per client also
// applies to clients on this host.
func (r *Requests) Admission() admit.Config {
	c := admit.Config{Allow: r.Allow, Total: cmp.Or(r.RateTotal, admit.Unlimited)}
	if r.RatePerClient != nil {
		c.Client = cmp.Or(*r.RatePerClient, admit.Unlimited)
		c.Loopback = c.Client
	}
	return c
}

// Backend returns how multicast is received.
func (n *Node) Backend() mcast.Backend {
	backend, _ := mcast.ParseBackend(n.RX) // It cannot fail, because the key rx was checked against the names in its tag "oneof".
	return backend
}

// ReadAckKey returns the key of acknowledgements without its line end, or nil if none is set.
func (c *Config) ReadAckKey() ([]byte, error) {
	const shortest, longest = 16, 4096
	if c.AckKey == "" {
		return nil, nil
	}
	key, err := readFile(c.AckKey, longest+2) // The key may be followed by \r\n.
	// The user may have given the secret in place of a file's name, so the error must not repeat that name.
	if unread, ok := errors.AsType[*fs.PathError](err); ok {
		err = fmt.Errorf("%w; want the name of a file with the key", unread.Err)
	}
	key = bytes.TrimSuffix(bytes.TrimSuffix(key, []byte("\n")), []byte("\r"))
	if err == nil && (len(key) < shortest || len(key) > longest) {
		err = fmt.Errorf("%s has a key of %d bytes; want %d..%d", c.AckKey, len(key), shortest, longest)
	}
	if err != nil {
		return nil, c.Wrong("ack_key", err)
	}
	return key, nil
}

// Timestamps returns where the arrival times of c are taken.
func (c *Channel) Timestamps() moldcast.Timestamps {
	return moldcast.Timestamps{Source: moldcast.TimeSource(c.TimeSource), Offset: c.TimestampOffset.Duration}
}

// ImportTimestamps returns where the times of imported files are taken. An import reads all its files in one way. So it
// uses the keys of the named channel, else those on which all channels agree, else those of Defaults.
func (c *Config) ImportTimestamps(name ChannelName) moldcast.Timestamps {
	var all []moldcast.Timestamps
	for _, channel := range c.Channels {
		if channel.Name == name {
			return channel.Timestamps()
		}
		all = append(all, channel.Timestamps())
	}
	if shared := slices.Compact(all); len(shared) == 1 {
		return shared[0]
	}
	return c.Defaults.Timestamps()
}

// delay returns how long a received packet may wait before a capture processes it.
func (c *Config) delay() time.Duration {
	requests := slices.ContainsFunc(c.Channels, func(ch Channel) bool { return len(ch.RequestServers)+len(ch.Recovery) > 0 })
	answers := slices.ContainsFunc(append(c.ChannelServices(), c.Shared()), Services.HasAny)
	return capture.DelayFor(requests || answers, c.Sync)
}

// Capture returns the configuration of each channel. It reads files, and begins to resolve host names. It leaves
// out the servers, peers and publishers for which this host lacks a file or an interface. The error is of type Faults.
func (c *Config) Capture() (configs []capture.Config, omitted Faults, err error) {
	c.process.renew(c.highestRequestRate()) // It prepares what all channels share, such as the total rate of requests.
	// host.usable(i) returns channel i without the parts that must be left out, and adds a fault for each to host.found.
	host := &hostFaults{checker: checker{c}}
	delay := c.delay()
	for i, channel := range c.Channels {
		cfg, err := c.captureChannel(i, host.usable(i))
		if err != nil {
			return nil, nil, err
		}
		cfg.Delay = delay
		// The next three settings use the channel as it is configured, and not host.usable(i). A server that is left out must
		// have the same effect as one that is down.
		cfg.Receiver.Arbiter.From = channel.firstWanted()
		// Without a request server, only peers (other moldtape nodes) can supply the messages from before a late join. If they
		// have joined late too, those messages count as no hole, unless the key start explicitly demands them.
		cfg.JoinsWithPeers = channel.Start == "" && len(channel.RequestServers) == 0
		cfg.Settings = c.receivingSettings(&channel) // A reload replaces the channel if this text changes.
		configs = append(configs, cfg)
	}
	return configs, host.found, nil
}

func (c *Config) captureChannel(i int, channel Channel) (_ capture.Config, err error) {
	cfg := capture.Config{
		Channel: string(channel.Name), RecordLines: channel.RecordLines, Calendar: channel.calendar(),
		SessionLasts: moldcast.Lasts(channel.SessionLasts), Zone: c.Zone.Location(),
		Lines: channel.Lines, Interface: channel.Interface, RX: c.Backend(), RingSize: int(c.RXRing),
		UntilEnd: c.UntilEnd, EndTimeout: c.EndTimeout,
	}
	cfg.Receiver, err = c.receiver(&channel, channelPath(i, ""))
	if err != nil {
		return cfg, err
	}
	for _, publisher := range channel.Ack {
		addr, err := c.remote(publisher)
		if err != nil {
			return cfg, c.Wrong(channelPath(i, "ack"), err)
		}
		cfg.Acks.To = append(cfg.Acks.To, addr)
	}
	if len(channel.Ack) > 0 {
		cfg.Acks.Key, err = c.ReadAckKey()
		if err != nil {
			return cfg, err
		}
	}
	cfg.Remotes = slices.Clone(cfg.Acks.To) // The channel reports those whose host name does not resolve.
	for _, server := range channel.RequestServers {
		cfg.Remotes = append(cfg.Remotes, c.remotes[server.Addr])
	}
	cfg.Receiver.Framing = channel.Framing
	cfg.Receiver.Timestamps = channel.Timestamps()
	if t := cfg.Receiver.Timestamps; t.IsHost() && t.Offset != 0 {
		return cfg, c.Wrong(channelPath(i, "timestamp_offset"), errors.New("a capture corrects only the times of a card or a switch; set timestamps, or remove it"))
	}
	cfg.Receiver.Arbiter.Gap.Pace = gap.NewPace(channel.RequestRate, c.process.totalRate)
	cfg.Inputs = inputsOf(&channel, &cfg) // the logins and keys from files, so that a reload notices a change
	return cfg, nil
}

// firstWanted returns the first message that a capture requests when it joins a running session: 1 for all earlier
// messages, or 0 to begin live. It is the value for arbiter.Config.From.
func (c *Channel) firstWanted() moldcast.Seq {
	canRecover := len(c.RequestServers)+len(c.Recovery) > 0
	if c.Start == "beginning" || c.Start == "" && canRecover {
		return 1
	}
	return 0
}

// Receiver returns the receiver that Defaults describes, with any further recovery streams. The error is of type Faults.
func (c *Config) Receiver(peers ...Peer) (receiver.Config, error) {
	return c.receiver(c.withPeers(slices.Concat(c.Defaults.Recovery, peers)), "defaults.")
}

// receiver builds the receiver of a channel, with its request servers and recovery streams. prefix is the channel's path
// for errors.
func (c *Config) receiver(channel *Channel, prefix string) (cfg receiver.Config, err error) {
	cfg.Host = c.Host.Host
	cfg.Arbiter = arbiter.Config{
		Sessions: channel.Sessions, Heartbeat: channel.HeartbeatInterval, From: channel.firstWanted(),
		Gap: gap.Config{Timeout: channel.GapTimeout, Threshold: channel.RecoveryThreshold},
	}
	if channel.OnLoss == "stall" {
		cfg.Arbiter.Gap.Timeout = gap.Forever
	}
	answerInterface := channel.answerInterface()
	for _, s := range channel.RequestServers {
		s.Interface = cmp.Or(s.Interface, answerInterface)
		if err := c.AddServer(&cfg, channel.Framing.Properties().Name, s); err != nil {
			return cfg, c.Wrong(prefix+"request_server", err)
		}
	}
	client, err := retransmit.ClientFiles{Login: channel.RecoveryLogin, TLS: channel.RecoveryTLS, CA: channel.RecoveryTLSCA, Host: c.Host.Host}.Open()
	if err != nil {
		return cfg, c.Wrong(prefix+"recovery", err)
	}
	cfg.Peers = receiver.Peers{User: client.User, Password: client.Password, Dial: client.Dial}
	for _, peer := range channel.Recovery {
		cfg.Peers.Addrs = append(cfg.Peers.Addrs, string(peer))
	}
	return cfg, nil
}
