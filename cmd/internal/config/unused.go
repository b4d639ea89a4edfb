package config

import (
	"slices"
	"strings"
)

// One configuration file is read by many commands. An operator runs "verify --config node.yaml" or "replay --config
// node.yaml" beside the capture that the file describes, and such a command must not open the capture's ports. This file
// decides which keys of a file take effect for a command. It resets the others to their defaults, and warns of keys that no
// command would use.
//
// The loader is the Config that is being built, after the file was read. c.places says where each key was set, by a path such
// as "channels[2].lines". c.command is the running command, and c.fileCommand the one that the file's channels are written for
// (capture or replay). A Field is one key, and its Commands are those that use it. The warnings collect in c.Warnings.

// eachKey visits the keys at the top level, those of Defaults, and those of each channel.
func (c *loader) eachKey(visit func(path string, f Field)) {
	below := func(prefix string, keys []Field) {
		for _, f := range keys {
			visit(prefix+f.Name, f)
		}
	}
	below("", c.Keys())
	below("defaults.", c.Defaults.Keys())
	for i := range c.Channels {
		below(channelPath(i, ""), c.Channels[i].Keys())
	}
}

// warnIgnored warns of a key if it is set. The same warning for a further channel is left out.
func (c *loader) warnIgnored(path, why string) {
	if _, isSet := c.places[path]; !isSet {
		return
	}
	warning := c.faultf(path, " is ignored, because %s", why)
	if !slices.ContainsFunc(c.Warnings, func(w Fault) bool { return w.Text == warning.Text || w.Path == path }) {
		c.Warnings = append(c.Warnings, warning)
	}
}

func (f Field) reset() {
	f.value.SetZero()
	SetDefaults([]Field{f})
}

// isCommon reports whether a key, such as archive, applies even if the command does not run the channels of the file.
func (f Field) isCommon() bool {
	return slices.Contains([]string{"Common", "Bucket", "Evidence"}, f.Section)
}

// keepKeysOf resets the keys of the file that are not meant for the command. runsFile says that the command runs the file's
// channels. If it does not, it keeps only the common keys and the guards (keys that protect a server or a client, such as
// passwords).
func (c *loader) keepKeysOf(command string, runsFile bool) {
	// Status runs no channel either, but it needs the node's HTTP address.
	c.isFileOfOtherNode = len(c.Channels) > 0 && !runsFile && command != "status"
	for _, f := range c.AllKeys() {
		isOnlyForOtherNode := c.isFileOfOtherNode && !f.isCommon() && !f.isGuard()
		if !f.UsedBy(command) || isOnlyForOtherNode {
			f.reset()
		}
	}
	if runsFile {
		c.eachKey(c.warnIfUnused)
	}
}

// warnIfUnused warns of a key that is used by none of the commands that read this kind of file.
func (c *loader) warnIfUnused(path string, f Field) {
	isUsed := slices.ContainsFunc(append([]string{c.command, c.fileCommand}, c.otherCommands...), f.UsedBy)
	describesChannel := slices.Contains([]string{"name", "feed"}, f.Name)
	if !isUsed && !describesChannel && !f.isCommon() {
		c.warnIgnored(path, "in this place it is only for "+strings.Join(f.Commands, ", "))
	}
}

// servesFile reports whether the command is retransmit, and takes its servers from the file. If its command line names
// servers, it does not, because it may then run beside the capture of that file.
func (c *loader) servesFile(command string, overrides []Override) bool {
	namesServer := map[string]bool{
		"retransmit_listen": true, "recovery_listen": true, "snapshot_listen": true, "snapshot_group": true, "relay": true,
		// A capture without the key serve has no live books, so retransmit --http may run beside it to add them.
		"http": c.isCaptureFile() && !c.Serve,
	}
	return command == "retransmit" && !slices.ContainsFunc(overrides, func(o Override) bool { return namesServer[o.Key] })
}

// applyServe handles the key serve, which enables the venues' protocols, snapshots and live books. A capture needs the key,
// so that it opens none of them by accident. For other commands it is implied, unless the file is
// a capture's and names only MoldUDP64 servers. For a capture, dropLoneKeys resets the keys that need serve if it is not set.
func (c *loader) applyServe() {
	if c.command != "capture" {
		c.Serve = c.Serve || !c.isCaptureFile() || slices.ContainsFunc(c.Services(), Services.needsVenue)
		return
	}
	c.dropLoneKeys()
}

// neededKeys lists keys of a capture that have no effect without one of some others. For most such keys, the struct tag
// "needs" makes that an error. The keys in this list get only a warning, so that removing one key, such as a server's
// address, does not keep a capture from starting.
var neededKeys = map[string][]string{
	"allow":              {"http", "retransmit_listen", "recovery_listen", "snapshot_listen"},
	"holidays":           {"hours"},
	"http_ca":            {"http_config"},
	"http_login":         {"http_config"},
	"mtu":                {"retransmit_listen"},
	"rate_per_client":    {"retransmit_listen", "snapshot_listen"},
	"rate_total":         {"retransmit_listen", "snapshot_listen"},
	"recovery_threshold": {"recovery"},
	"request_rate":       {"request_server", "recovery"},

	"live_clients":    {serving},
	"snapshot_group":  {serving},
	"snapshot_listen": {serving},
	"ttl":             {serving},
	"venue_limits":    {serving},
}

// serving stands in neededKeys for the key serve with the value true. The warning prints this text.
const serving = "`serve: true`"

// dropLoneKeys resets each key that lacks all of its neededKeys, with a warning.
func (c *loader) dropLoneKeys() {
	isSet := map[string]bool{serving: c.Serve}
	for path := range c.places {
		key := path[strings.LastIndex(path, ".")+1:] // A key counts wherever it is set, even in another channel.
		isSet[key] = true
	}
	c.eachKey(func(path string, f Field) {
		if needed := neededKeys[f.Name]; needed != nil && !slices.ContainsFunc(needed, func(key string) bool { return isSet[key] }) {
			c.warnIgnored(path, "it needs "+strings.Join(needed, " or "))
			f.reset()
		}
	})
}
