package config

import (
	"reflect"
	"strings"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/store"
)

const maxChannels = 256

// changed returns the names of the keys that differ from their defaults.
func changed(keys, defaults []Field) map[string]bool {
	names := map[string]bool{}
	for i, f := range keys {
		names[f.Name] = !reflect.DeepEqual(f.effective(), defaults[i].effective())
	}
	return names
}

// checkNeeds finds keys that have no effect without another one. A user who sets
// passwords or TLS must not believe that they protect anything then.
func (c *Config) checkNeeds(command string) (faults Faults) {
	check := func(prefix string, keys []Field, isSet map[string]bool) {
		for _, f := range keys {
			for _, name := range strings.Fields(f.tag.Get("needs")) {
				if needed, _ := c.Key(name); isSet[f.Name] && !isSet[name] && needed.UsedBy(command) {
					faults = append(faults, c.faultf(prefix+f.Name, " has no effect without %s; set both or neither", name))
				}
			}
		}
	}
	defaults, channels := New(), c.Channels
	if len(channels) == 0 {
		channels = []Channel{c.Defaults}
	}
	inNode := changed(c.Keys(), defaults.Keys())
	for i := range channels {
		inChannel := changed(channels[i].Keys(), defaults.Defaults.Keys())
		check(channelPath(i, ""), channels[i].Keys(), inChannel)
		for name, isSet := range inChannel { // One channel is enough for a key of the node.
			inNode[name] = inNode[name] || isSet
		}
	}
	check("", c.Keys(), inNode)
	return faults
}

func (c *Config) checkChannels() (faults Faults) {
	if len(c.Channels) > maxChannels {
		return Faults{c.faultf(channelPath(maxChannels, "name"), ": there are too many channels; want at most %d", maxChannels)}
	}
	names, lines := map[string]bool{}, map[capture.Line]bool{}
	for i := range c.Channels {
		channel := &c.Channels[i]
		faultf := func(key, format string, args ...any) {
			faults = append(faults, c.faultf(channelPath(i, key), format, args...))
		}
		for _, name := range channel.Names() {
			switch {
			case channel.Name == "":
				faultf("name", " is missing; each channel needs one")
			case names[name]:
				faultf("name", ": two channels are named %s; want different names", name)
			case !store.ValidChannel(name):
				faultf("name", ": %s is longer than 64 characters; want a shorter name", name)
			}
			names[name] = true
		}
		if n := len(channel.Lines); n == 0 || n > capture.MaxLines {
			faultf("lines", ": the channel has %d lines; want 1..%d", n, capture.MaxLines)
		}
		for _, line := range channel.Lines {
			if line.Interface == "" && line.Addr.Addr().IsMulticast() {
				line.Interface = channel.Interface
			}
			if lines[line] && line.Addr.Port() != 0 {
				faultf("lines", ": %v is listed twice; lines must differ in group, port, interface or source", line)
			}
			lines[line] = true
		}
		if channel.Start == "beginning" && channel.Increments == "rising" {
			faultf("start", ": the first number is unknown if numbers only rise; want live")
		}
	}
	return faults
}

// checkListeners finds ports that are used twice, which would stop the node at its start.
func (c *Config) checkListeners() (faults Faults) {
	type listener struct {
		network, host, path string
		port                uint16
	}
	var taken []listener
	check := func(network, path string, addr Address) listener {
		host, port, _ := splitAddress(string(addr))
		all := func(host string) bool { return host == "" || host == "0.0.0.0" || host == "::" }
		for _, other := range taken {
			if port != 0 && other.port == port && other.network == network && (other.host == host || all(other.host) || all(host)) {
				faults = append(faults, c.faultf(path, ": %s already uses port %d", other.path, port))
			}
		}
		return listener{network, host, path, port}
	}
	add := func(network, path string, addr Address) { taken = append(taken, check(network, path, addr)) }
	add("tcp", "http", c.HTTP)
	add("udp", "retransmit_listen", c.RetransmitListen)
	add("tcp", "recovery_listen", c.RecoveryListen)
	for i, channel := range c.Channels {
		add("udp", channelPath(i, "retransmit_listen"), channel.RetransmitListen)
		add("tcp", channelPath(i, "recovery_listen"), channel.RecoveryListen)
	}
	// Unicast lines may share a port with each other, but not with a server.
	for i, channel := range c.Channels {
		for _, line := range channel.Lines {
			if !line.Addr.Addr().IsMulticast() {
				check("udp", channelPath(i, "lines"), Address(line.Addr.String()))
			}
		}
	}
	return faults
}
