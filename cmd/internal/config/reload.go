package config

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/venues"
)

// A node loads its configuration again at SIGHUP, and must interrupt as little as possible. This file decides what a change
// means. A few keys need a restart (fixedKeys). A channel is replaced only if a key that affects its reception has changed
// (receivingSettings), or the content of a file that it uses (inputsOf).

// processState is what all channels of a process share. It passes from one Config to the next, so that channels which a
// reload adds share it with those that keep running.
type processState struct {
	venues    venues.Pool   // the connections to the request servers of venues
	totalRate *rate.Limiter // limits the requests of all channels together
}

// renew is called before the channels of a configuration are built.
func (p *processState) renew(highestRate int) {
	p.venues = p.venues.Next() // The new pool takes over the connections whose settings have not changed.
	if p.totalRate == nil {    // After a reload, the old rate stays until UseRequestRate.
		p.totalRate = gap.NewLimit(highestRate)
	}
}

func (c *Config) highestRequestRate() (highest int) {
	for _, channel := range c.Channels {
		highest = max(highest, channel.RequestRate)
	}
	return highest
}

// UseRequestRate applies the limit of c to the requests of all channels. Call it when a reload can no longer fail.
func (c *Config) UseRequestRate() {
	wanted := gap.NewLimit(c.highestRequestRate())
	// The zero time is passed because the channels use the limiter with their own clock, and not with time.Now.
	c.process.totalRate.SetLimitAt(time.Time{}, wanted.Limit())
	c.process.totalRate.SetBurstAt(time.Time{}, wanted.Burst())
}

// fixedKeys cannot change in a reload. The node would lose its sockets, or could not check the new archive before it gives
// up the old one.
var fixedKeys = []string{"archive", "bucket", "relay", "rx", "rx_ring"}

// PrepareReload prepares c to replace the running settings. It returns an error if only a restart can do that.
func (c *Config) PrepareReload(running *Config) error {
	isChanged := changedKeys(c.Keys(), running.Keys())
	for _, key := range fixedKeys {
		if isChanged[key] {
			return c.Wrong(key, errors.New("a reload cannot change it; restart the node"))
		}
	}
	c.process = running.process
	c.BookChanges = running.BookChanges
	if c.changesBooksOf(running) {
		c.BookChanges++ // A new count makes the node forget its order books, and replace the servers that use them.
	}
	return nil
}

// inPlaceKeys are the keys of a channel that change while it runs, because they do not affect how it is received.
var inPlaceKeys = []string{"hours", "holidays", "retransmit_listen", "recovery_listen", "snapshot_listen", "snapshot_group", "to", "schema", "books", "market_depth"}

// receivingSettings returns a text for capture.Config.Settings; a reload replaces the channel if it changes. Every key of a
// channel counts unless it is in inPlaceKeys, so a new key cannot be forgotten.
func (c *Config) receivingSettings(channel *Channel) string {
	var values []any
	for _, f := range channel.Keys() {
		if !slices.Contains(inPlaceKeys, f.Name) {
			values = append(values, f.effective())
		}
	}
	text, _ := json.Marshal(values) // It cannot fail, because "config check --json" encodes the same values.
	signsAcks := len(channel.Ack) > 0 && c.AckKey != ""
	// The definition of the feed and these keys of the top level affect the reception too.
	return fmt.Sprintln(string(text), channel.Framing.Properties().Spec, c.UntilEnd, c.EndTimeout, signsAcks)
}

// inputsOf returns capture.Config.Inputs: what a channel takes from outside the configuration, such as logins, certificates
// and secrets. These can change while the configuration stays the same, and a reload then replaces the channel.
func inputsOf(channel *Channel, cfg *capture.Config) map[string]any {
	inputs := map[string]any{}
	for i, server := range cfg.Receiver.Venues { // The indexes match: all servers of a channel are a venue's, or none.
		inputs[channel.RequestServers[i].String()] = server.(*venues.Server).Link()
	}
	if peers := cfg.Receiver.Peers; len(peers.Addrs) > 0 {
		trusted, _ := os.ReadFile(channel.RecoveryTLSCA) // The file has just been checked, if there is one.
		inputs["recovery"] = [3]any{peers.User, peers.Password, sha256.Sum256(trusted)}
	}
	if len(cfg.Acks.To) > 0 {
		inputs["ack"] = string(cfg.Acks.Key)
	}
	return inputs
}

// changesBooksOf reports whether the keys schema or market_depth differ from the running ones, in the defaults or in a
// channel that both configurations list. The order books that were built so far are then out of date.
func (c *Config) changesBooksOf(running *Config) bool {
	for _, old := range running.Listed {
		differs := func(channel Channel) bool {
			return channel.Name == old.Name && (channel.MarketDepth != old.MarketDepth || !slices.Equal(channel.Schemas, old.Schemas))
		}
		if slices.ContainsFunc(c.Listed, differs) {
			return true
		}
	}
	return c.Defaults.MarketDepth != running.Defaults.MarketDepth || !slices.Equal(c.Defaults.Schemas, running.Defaults.Schemas)
}
