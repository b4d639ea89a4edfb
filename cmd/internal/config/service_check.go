package config

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file checks the servers that a configuration names. Each must suit the protocol of its feed, and no multicast group
// may have two uses: a server that sent to a venue's line would mix its packets into the feed.
//
// A checker wraps a Config, and returns its mistakes as Faults; faultf and Wrong create one for a key. Services are the keys of
// the servers of one channel, or of the shared servers at the top level. Their Path, such as "channels[2].", precedes the name
// of a key in a fault.

// checkShared refuses the options of a venue's protocol on the request server at the top level of the file. In a capture and
// in publish, that server speaks only MoldUDP64.
func (c checker) checkShared() Faults {
	if slices.Contains([]string{"capture", "publish"}, c.command) && c.Shared().needsVenue() {
		return Faults{c.faultf("retransmit_listen", ": %s answers only in MoldUDP64 here; want HOST:PORT alone, or the key of a channel with `serve: true`", c.command)}
	}
	return nil
}

// checkServices checks the servers of each channel, as far as that is possible without opening the archive.
func (c checker) checkServices() (faults Faults) {
	roles := c.ReceivedGroups()
	for _, s := range c.ChannelServices() {
		if !c.Serve && s.needsVenue() {
			faults = append(faults, c.faultf(s.Path+"retransmit_listen", ": capture answers only in MoldUDP64 without `serve: true`; add that at the top level"))
		} else {
			found, _ := c.CheckServices(s, roles).(Faults)
			faults = append(faults, found...)
		}
	}
	return faults
}

// Roles says in words what each multicast group is used for, such as "a line of itch".
type Roles map[netip.AddrPort]string

// ReceivedGroups returns the groups on which the venues send their feeds (the lines) and their answers to requests.
// None of our servers may send to them.
func (c *Config) ReceivedGroups() Roles {
	roles := Roles{}
	for _, channel := range c.Channels {
		for _, line := range channel.Lines {
			roles[line.Addr] = "a line of " + string(channel.Name)
		}
		for _, server := range channel.RequestServers {
			for _, g := range server.Options.Answers {
				roles[g.Addr] = "the venue's answer group for " + string(channel.Name)
			}
		}
	}
	return roles
}

// snapshotAdvice tells the user which key to set, for each of the ways in which venues offer snapshots.
var snapshotAdvice = map[recovery.SnapshotService]string{
	recovery.NoSnapshots:     "moldtape has no snapshot service for %s; remove it",
	recovery.SnapshotPorts:   "the snapshots of %s use TCP; set the key snapshot_listen",
	recovery.SnapshotRefresh: "the request server of %s sends its snapshots; set the key retransmit_listen, and snapshot_group without options",
	recovery.SnapshotLoop:    "the snapshots of %s repeat on a group; set the key snapshot_group",
}

// CheckServices finds the keys that do not suit the feed, and the groups that have two uses.
// It adds the groups of s to roles. The error is of type Faults.
func (c *Config) CheckServices(s Services, roles Roles) error {
	service := recovery.SnapshotServiceOf(s.Feed)
	advice := fmt.Errorf(snapshotAdvice[service], s.Feed)
	// A snapshot group has two valid uses. In a loop, snapshots repeat on it unrequested. A refresh is a snapshot that the
	// request server sends to it on request, so that needs a request server, and has no groups for definitions or orders.
	hasOneGroup := s.SnapshotGroup == SnapshotGroups{Snapshots: s.SnapshotGroup.Snapshots}
	isRefresh := service == recovery.SnapshotRefresh && s.Requests != "" && hasOneGroup
	mayHaveGroup := service == recovery.SnapshotLoop || isRefresh
	switch err := s.Requests.Options().Check(s.Feed, recovery.Server); {
	case len(s.SnapshotListen) > 0 && service != recovery.SnapshotPorts:
		return c.Wrong(s.Path+"snapshot_listen", advice)
	case s.SnapshotGroup.Snapshots.IsValid() && !mayHaveGroup:
		return c.Wrong(s.Path+"snapshot_group", advice)
	case s.Requests != "" && err != nil:
		return c.Wrong(s.Path+"retransmit_listen", err)
	}
	for _, g := range groupsOf(s) {
		role := g.role + " of " + cmp.Or(s.Channel, "the server")
		if other, isUsed := roles[g.addr]; isUsed && other != role { // A group may be named twice for the same use.
			return c.Wrong(s.Path+g.key, fmt.Errorf("%v is also %s; want another group", g.addr, other))
		}
		roles[g.addr] = role
	}
	return c.checkLogins(s)
}

// A usedGroup is a group to which a server sends.
type usedGroup struct {
	addr      netip.AddrPort
	key, role string
}

func groupsOf(keys Services) (groups []usedGroup) {
	for _, g := range keys.Requests.Options().Answers {
		groups = append(groups, usedGroup{g.Addr, "retransmit_listen", "an answer group"})
	}
	groups = append(groups,
		usedGroup{keys.SnapshotGroup.Snapshots, "snapshot_group", "the snapshot group"},
		usedGroup{keys.SnapshotGroup.Definitions, "snapshot_group", "the definition group"},
		usedGroup{keys.SnapshotGroup.Orders, "snapshot_group", "the group of the books by order"})
	return slices.DeleteFunc(groups, func(g usedGroup) bool { return !g.addr.IsValid() })
}
