package config

import (
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A reload would ignore a change that the settings of a channel do not show.
func TestEachChangeOfAReceivingKeyReplacesItsChannel(t *testing.T) {
	const line, server = "239.255.0.1:1", "127.0.0.1:1"
	with := func(base, options string) (values []string) {
		for option := range strings.FieldsSeq(options) {
			values = append(values, base+","+option)
		}
		return append(values, base)
	}
	values := map[string][]string{
		"lines": with(line, "interface=a interface=b source=10.0.0.1 source=10.0.0.2 tap standby"),
		"request_server": with(server, "login=a login=b answers=239.255.0.2:1 answers=1@239.255.0.2:1 interface=a interface=b "+
			"product=1 product=2 channel=1 channel=2 quota=10 quota=20 window=1 window=2"),
	}
	usual := strings.Fields("3 4 3s 4s true 127.0.0.1:1 127.0.0.1:2 beginning live nic stall week name")
	for i, key := range New().Defaults.Keys() {
		if slices.Contains(inPlaceKeys, key.Name) {
			continue
		}
		tried, isListed := values[key.Name]
		if !isListed {
			tried = usual
		}
		c := New()
		c.Defaults.Framing = feed.MoldUDP64{}
		seen := map[string]string{c.receivingSettings(&c.Defaults): "the default"}
		for _, value := range tried {
			channel := c.Defaults
			if err := channel.Keys()[i].Set(value); err != nil {
				if isListed {
					t.Errorf("%s %s: %v", key.Name, value, err)
				}
				continue
			}
			settings := c.receivingSettings(&channel)
			if other, isSeen := seen[settings]; isSeen {
				t.Errorf("%s: a change from %s to %s is ignored", key.Name, other, value)
			}
			seen[settings] = value
		}
		if len(seen) == 1 {
			t.Errorf("this test has no value for the key %s", key.Name)
		}
	}
}
