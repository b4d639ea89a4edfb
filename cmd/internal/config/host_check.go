package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// This file compares valid settings with this host: do the interfaces, files, ports and host names exist? Two callers use
// it. "config check" reports all such faults. A starting capture only leaves out the request servers, peers and publishers
// that are affected, because recording matters more, and what is missing may appear later.

// hostFaults collects what the host lacks. It lists each cause once, however many channels it affects.
// The checker embeds the Config, so h.Channels, h.URL and the like are the user's settings.
type hostFaults struct {
	checker
	found Faults
}

// passes reports whether err is nil. If not, it records err as a fault of the key at path.
func (h *hostFaults) passes(path string, err error) bool {
	if err == nil {
		return true
	}
	fault := h.faultf(path, ": %v", err)
	if placed, hasPlace := errors.AsType[Faults](err); hasPlace {
		fault = placed[0] // The error already names its key and its line in the file.
	}
	fault.MissingInterface = mcast.MissingInterface(err)
	if !slices.ContainsFunc(h.found, func(f Fault) bool { return f.Text == fault.Text }) {
		h.found = append(h.found, fault)
	}
	return false
}

// usable returns Channels[i] without the servers, peers and publishers for which a file or an interface is missing.
// It records each of these as a fault, and some callers want only that. A peer is a server of recovery streams (the key
// recovery), and a publisher gets our acknowledgements (the key ack).
func (h *hostFaults) usable(i int) Channel {
	channel := h.Channels[i]
	channel.RequestServers = slices.DeleteFunc(slices.Clone(channel.RequestServers), func(s Server) bool {
		return !h.passes(channelPath(i, "request_server"), h.checkServer(&channel, s))
	})
	_, loginErr := retransmit.ClientFiles{Login: channel.RecoveryLogin}.Open()
	_, caErr := retransmit.ClientFiles{CA: channel.RecoveryTLSCA}.Open()
	if !h.passes(channelPath(i, "recovery_login"), loginErr) || !h.passes(channelPath(i, "recovery_tls_ca"), caErr) {
		channel.Recovery = nil
		channel.RecoveryLogin = ""
		channel.RecoveryTLSCA = ""
	}
	if _, err := h.ReadAckKey(); !h.passes("ack_key", err) {
		channel.Ack = nil
	}
	return channel
}

// Omitted returns the settings that the method Capture would leave out now. A running node calls it to notice that a
// missing file or interface has appeared.
func (c *Config) Omitted() Faults {
	h := &hostFaults{checker: checker{c}}
	for i := range c.Channels {
		h.usable(i)
	}
	return h.found
}

// checkServer checks the login file of a request server, and that the groups on which it answers can be joined.
func (h *hostFaults) checkServer(channel *Channel, s Server) error {
	ofChannel := channel.answerInterface()
	for _, g := range s.Options.Answers {
		group := mcast.ListenConfig{Addr: g.Addr, Interface: cmp.Or(s.Interface, ofChannel, h.Defaults.Interface)}
		if err := group.CheckHost(); err != nil {
			return fmt.Errorf("the answers cannot be received: %w", err)
		}
	}
	if s.Options.LoginFile == "" {
		return nil
	}
	_, err := readLogin(channel.Framing.Properties().Name, s.Options.LoginFile)
	return err
}

// hostWait is how long CheckHost waits for the DNS and the bucket.
const hostWait = 3 * time.Second

// CheckHost returns what this host lacks for the settings, as far as this user can see it.
// It joins no group and writes nothing. It leaves the file http_config to the caller.
func (c *Config) CheckHost(ctx context.Context) Faults {
	ctx, cancel := context.WithTimeout(ctx, hostWait)
	defer cancel()
	h := &hostFaults{checker: checker{c}}
	h.checkLines()
	for i := range c.Channels {
		h.usable(i)
		_, err := c.ChannelSchemas(i)
		h.passes(channelPath(i, "schema"), err)
	}
	h.checkServerFiles()
	h.checkPorts(ctx)
	h.checkLookups(ctx)
	if c.isCaptureFile() {
		h.checkStorage(ctx)
	}
	return h.found
}

// checkLines checks that the socket of each line, which is one copy of a feed, could open.
func (h *hostFaults) checkLines() {
	canOpenAny := false
	for i, channel := range h.Channels {
		for _, line := range channel.Lines {
			socket := line.On(channel.Interface).Socket(channel.Timestamps().Source)
			canOpenAny = h.passes(channelPath(i, "lines"), socket.CheckHost()) || canOpenAny
		}
	}
	if h.isCaptureFile() && !canOpenAny {
		h.passes(channelPath(0, "lines"), errors.New("no line of any channel can open, so a start on this host would fail"))
	}
}

// checkServerFiles checks what our own servers need: certificates, logins, and the interfaces on which they send.
func (h *hostFaults) checkServerFiles() {
	_, err := retransmit.ServerTLS(h.RecoveryTLSCert, h.RecoveryTLSKey)
	h.passes("recovery_tls_cert", err)
	if h.RecoveryUsers != "" {
		_, err := retransmit.ReadUsers(h.RecoveryUsers, nil) // Nobody logs in here, so it needs no log.
		h.passes("recovery_users", err)
	}
	for _, s := range h.Services() {
		h.passes(s.Path+"retransmit_listen", h.checkLoginFile(s.Feed, s.Requests))
		for _, port := range s.SnapshotListen {
			h.passes(s.Path+"snapshot_listen", h.checkLoginFile(s.Feed, port.Service))
		}
		for _, g := range groupsOf(s) {
			group := mcast.ListenConfig{Addr: netip.AddrPortFrom(g.addr.Addr(), 0), Interface: s.Interface} // A sender does not bind the port.
			h.passes(s.Path+g.key, group.CheckHost())
		}
	}
}

func (h *hostFaults) checkLoginFile(feed string, s Service) (err error) {
	switch file := s.Options().LoginFile; {
	case file == "": // The server has no login.
	case h.isCaptureFile():
		_, err = retransmit.ReadVenueLogins(feed, file)
	default:
		// The file cannot be parsed without the feed, which in a replay only the recordings show.
		// The error leaves out the name of the file, because the user may have written the login in its place.
		if err = unix.Access(file, unix.R_OK); err != nil {
			err = fmt.Errorf("the file of login=: %w", err)
		}
	}
	return err
}

// checkPorts binds each address for a moment. Beside a running node, it leaves the ports alone,
// because that node has them or may just be opening them.
func (h *hostFaults) checkPorts(ctx context.Context) {
	isRunning := h.isRunning()
	for _, l := range slices.Concat(h.listeners(), h.unicastLines()) {
		host, port, err := net.SplitHostPort(string(l.addr))
		if err != nil { // The key is not set.
			continue
		}
		if isRunning {
			port = "0" // Any free port still shows whether this host has the address.
		}
		var socket io.Closer
		if l.network == "tcp" {
			socket, err = new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, port))
		} else {
			socket, err = new(net.ListenConfig).ListenPacket(ctx, "udp4", net.JoinHostPort(host, port))
		}
		if h.passes(l.path, err) {
			socket.Close()
		}
	}
}

// isRunning reports whether a process captures one of the channels.
func (h *hostFaults) isRunning() bool {
	dir, _ := h.LocalDir() // The method checkStorage reports the error.
	a, err := store.Open(dir, store.Options{})
	if err != nil {
		return false
	}
	defer a.Close()
	return slices.ContainsFunc(h.Channels, func(c Channel) bool { return a.IsCaptured(string(c.Name)) })
}

// checkLookups resolves the hosts of request servers, peers and publishers.
func (h *hostFaults) checkLookups(ctx context.Context) {
	lookups := map[string]error{"": nil, "source": nil} // The host "source" means the sender of the feed.
	check := func(path, addr string) {
		host, _, _ := net.SplitHostPort(addr)
		if _, isKnown := lookups[host]; !isKnown {
			_, lookups[host] = net.DefaultResolver.LookupHost(ctx, host)
		}
		h.passes(path, lookups[host])
	}
	for i, channel := range h.Channels {
		for _, s := range channel.RequestServers {
			check(channelPath(i, "request_server"), string(s.Addr))
		}
		for _, peer := range channel.Recovery {
			check(channelPath(i, "recovery"), string(peer))
		}
		for _, publisher := range channel.Ack {
			check(channelPath(i, "ack"), string(publisher))
		}
	}
}

func (h *hostFaults) checkStorage(ctx context.Context) {
	if dir, err := h.LocalDir(); h.passes("archive", err) {
		h.passes("archive", checkWritable(dir))
	}
	if h.EvidenceKey != "" {
		_, err := os.Stat(h.EvidenceKey) // Only its existence is checked, because another user may sign.
		h.passes("evidence_key", err)
	}
	if h.InBucket() { // The archive itself is in a bucket.
		h.passes("archive", bucket.Reach(ctx, h.bucketAsArchive()))
	} else if h.URL != "" { // A local archive is uploaded to the key bucket.
		h.passes("bucket", bucket.Reach(ctx, h.URL))
	}
}

// checkWritable returns an error unless this user can create files in a directory, or can create the directory.
func checkWritable(dir string) error {
	err := unix.Access(dir+"/.", unix.W_OK) // With "/.", a plain file fails too.
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		return checkWritable(parent)
	}
	if err != nil {
		return fmt.Errorf("this user cannot write to %s: %w", dir, err)
	}
	return nil
}
