package config

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/retention"
)

const maxChannels = 512 // of one node

// A checker finds the faults that no single value shows: keys that contradict each other, or that do not suit the command
// or the feed. It runs at the end of Load, and collects all faults, so that a user can fix them in one pass. It uses
// neither the network nor the archive; host_check.go compares the settings with the host.
//
// The text of a fault begins with the name of its key, so each format for faultf begins with ": " or a space. A Fault is
// returned and makes the configuration invalid, unless it is added to c.Warnings.
type checker struct{ *Config }

func (c checker) check() Faults {
	faults := slices.Concat(c.checkNeeds(c.command), c.checkShared(), c.checkBucket(), c.checkEvidence(), c.checkUnits())
	switch c.command {
	case "replay":
		return append(faults, c.checkReplay()...)
	case "retransmit":
		return slices.Concat(faults, c.checkNames(), c.checkListeners())
	case "import":
		c.warnOfCalendars()
	case "capture":
		c.warnOfCalendars()
		c.warnOfLimits()
		return slices.Concat(faults, c.checkChannels(), c.checkServices(), c.checkListeners())
	}
	return faults
}

// changedKeys reports for each key whether its value differs from that in defaults, which lists the same keys in the same
// order.
func changedKeys(keys, defaults []Field) map[string]bool {
	names := map[string]bool{}
	for i, f := range keys {
		names[f.Name] = !reflect.DeepEqual(f.effective(), defaults[i].effective())
	}
	return names
}

// checkNeeds finds keys that have no effect without another one. A user who sets
// passwords or TLS must not believe that they protect anything then.
func (c checker) checkNeeds(command string) (faults Faults) {
	all := c.AllKeys()
	check := func(prefix string, keys []Field, isSet map[string]bool) {
		// A borrowed key comes from the file of another node. The key that it needs may have stayed there, which is no fault.
		for _, f := range slices.DeleteFunc(keys, c.isBorrowed) {
			for name := range strings.FieldsSeq(f.tag.Get("needs")) { // The struct tag of a key names the keys that it needs.
				if needed, _ := Find(all, name); isSet[f.Name] && !isSet[name] && needed.UsedBy(command) {
					faults = append(faults, c.faultf(prefix+f.Name, " has no effect without %s; set both or neither", name))
				}
			}
		}
	}
	defaults, channels := New(), c.Channels
	if len(channels) == 0 {
		channels = []Channel{c.Defaults}
	}
	inNode := changedKeys(c.Keys(), defaults.Keys())
	for i := range channels {
		inChannel := changedKeys(channels[i].Keys(), defaults.Defaults.Keys())
		check(channelPath(i, ""), channels[i].Keys(), inChannel)
		for name, isSet := range inChannel { // A key of the node may need a key of a channel. One channel with it is enough.
			inNode[name] = inNode[name] || isSet
		}
	}
	check("", c.Keys(), inNode)
	return faults
}

func (c checker) checkNames() (faults Faults) {
	names := map[ChannelName]bool{}
	for i, channel := range c.Channels {
		switch path := channelPath(i, "name"); {
		case channel.Name == "":
			faults = append(faults, c.faultf(path, " is missing; each channel needs one"))
		case names[channel.Name]:
			faults = append(faults, c.faultf(path, ": two channels are named %s; want different names", channel.Name))
		}
		names[channel.Name] = true
	}
	return faults
}

func (c checker) checkChannels() (faults Faults) {
	if len(c.Channels) > maxChannels {
		return Faults{c.faultf(channelPath(maxChannels, "name"), ": there are too many channels; want at most %d", maxChannels)}
	}
	faults = c.checkNames()
	var lines []capture.Line
	for i := range c.Channels {
		channel := &c.Channels[i]
		faultf := func(key, format string, args ...any) {
			faults = append(faults, c.faultf(channelPath(i, key), format, args...))
		}
		if n := len(channel.Lines); n == 0 || n > capture.MaxLines {
			faultf("lines", ": the channel has %d lines; want 1..%d", n, capture.MaxLines)
		}
		for _, line := range channel.Lines {
			line = line.On(channel.Interface)
			socket := line.Socket(channel.Timestamps().Source)
			if err := socket.Check(c.Backend()); err != nil {
				faultf("lines", ": %v: %v", line, err)
			}
			if slices.ContainsFunc(lines, line.Overlaps) {
				faultf("lines", ": %v is listed twice; lines must differ in group, port, interface or source=", line)
			}
			lines = append(lines, line)
		}
		c.checkFeed(channel, faultf)
	}
	c.warnOfManyRecordings()
	return faults
}

// warnOfLimits warns of limits that probably have a wrong unit, or none.
func (c checker) warnOfLimits() {
	if c.Keep > 0 && c.Keep < retention.UsualKeep {
		const text = ": %v keeps less than one day; m means minutes, so write months as days, such as 180d"
		c.Warnings = append(c.Warnings, c.faultf("keep", text, c.Keep))
	}
	if c.MaxBytes > 0 && c.MaxBytes < retention.UsualMaxBytes {
		const text = ": %d bytes are less than 1GB, and keep very little; check the unit, as in 500GB"
		c.Warnings = append(c.Warnings, c.faultf("max_bytes", text, int64(c.MaxBytes)))
	}
}

// warnOfManyRecordings warns if one journal may not hold all recordings. Some feeds are divided into units, which have their
// own sequence numbers, and each unit is a recording. Only the packets show how many there are, so this assumes one for each
// line.
func (c checker) warnOfManyRecordings() {
	recordings := 0
	for _, channel := range c.Channels {
		if channel.Framing.Properties().Covers == feed.CoversChannel { // The feed has no units.
			recordings++
		} else {
			recordings += len(channel.Lines)
		}
		if channel.RecordLines {
			recordings += len(channel.Lines)
		}
	}
	if recordings > store.MaxJournalRuns {
		const text = ": their units and line copies may be %d recordings, but a journal holds %d; " +
			"more cause very many small segments, so divide the channels among several captures"
		c.Warnings = append(c.Warnings, c.faultf("channels", text, recordings, store.MaxJournalRuns))
	}
}

// checkFeed finds keys that do not suit the feed of a channel.
func (c checker) checkFeed(channel *Channel, faultf func(key, format string, args ...any)) {
	f, name := channel.Framing.Properties(), string(channel.Name)
	raw := f.Counts == feed.CountsArrivals // The packets have no sequence numbers, so they are numbered as they arrive.
	if err := channel.checkServers(f); err != nil {
		faultf("request_server", ": %v", err)
	}
	if len(channel.Sessions) > 0 && f.Dated() { // Its recordings are named after dates.
		faultf("sessions", ": %s has no session names; remove it", f.Name)
	}
	if len(channel.Recovery) > 0 && raw {
		faultf("recovery", ": a raw feed has no sequence numbers, so it cannot be repaired; remove it")
	}
	if channel.RecordLines && raw {
		faultf("record_lines", ": a raw feed is always recorded line by line; remove it")
	}
	if f.Name == moldcast.DefaultFeed && !channel.RecordLines {
		return // MoldUDP64 has no units, so the channel has only its own name.
	}
	// The channel's units and lines are recorded as NAME.SUFFIX. The longest suffix is the highest number of a unit.
	if !store.ValidChannel(fmt.Sprint(name, ".", uint32(math.MaxUint32))) {
		faultf("name", ": %s leaves no room for the number of a unit; want at most 53 characters", name)
	}
	for _, other := range c.Channels {
		if strings.HasPrefix(string(other.Name), name+".") {
			faultf("name", ": its units and lines are recorded as %s.SUFFIX; rename the channel %s", name, other.Name)
		}
	}
}

// requestNetworks says where the request server of each protocol listens.
var requestNetworks = map[string][]string{
	moldcast.DefaultFeed: {"udp"}, recovery.IEX: {"udp", "tcp"}, recovery.Cboe: {"tcp"}, recovery.NYSE: {"tcp"}, recovery.CME: {"tcp"},
}

// A listener is an address that a node binds. The address is empty if its key is not set.
type listener struct {
	network, path string
	addr          Address
}

// listeners returns the addresses of all servers.
func (c checker) listeners() []listener {
	all := []listener{{"tcp", "http", c.HTTP}}
	for _, s := range append([]Services{c.Shared()}, c.ChannelServices()...) {
		for _, network := range requestNetworks[s.Protocol()] {
			all = append(all, listener{network, s.Path + "retransmit_listen", s.Requests.Address()})
		}
		all = append(all, listener{"tcp", s.Path + "recovery_listen", s.Streams})
		for _, port := range s.SnapshotListen {
			all = append(all, listener{"tcp", s.Path + "snapshot_listen", port.Service.Address()})
		}
	}
	return all
}

func (c checker) unicastLines() (all []listener) {
	for i, channel := range c.Channels {
		for _, line := range channel.Lines {
			if line.IsUnicast() {
				all = append(all, listener{"udp", channelPath(i, "lines"), Address(line.Addr.String())})
			}
		}
	}
	return all
}

// checkListeners finds ports that are used twice. Unicast lines may share a port with each other, but not with a server.
func (c checker) checkListeners() (faults Faults) {
	servers := c.listeners()
	for i, l := range slices.Concat(servers, c.unicastLines()) {
		_, port, _ := splitAddress(string(l.addr))
		for _, other := range servers[:min(i, len(servers))] { // the earlier servers, or all of them for a line
			if other.network == l.network && l.addr.Overlaps(other.addr) {
				faults = append(faults, c.faultf(l.path, ": %s already uses port %d", other.path, port))
			}
		}
	}
	return faults
}
