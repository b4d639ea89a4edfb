package config

import (
	"cmp"
	"fmt"
)

// retired has the keys of earlier versions, and what applies in their place. They are
// ignored with a warning, so that an upgrade does not stop a node.
var retired = map[string]string{
	"buffer_messages": "buffer_bytes limits the buffer",
	"live_logins":     "500 book clients may log in each second",
	"nak_rate_total":  "all channels together keep to the highest request_rate",
	"nak_retry":       "requests are repeated by the measured round-trip time",
	"recovery_cache":  "the readers share 32 MiB",
	"recovery_reads":  "two disk reads run at one time",
	"recovery_stall":  "a reader that reads nothing for 15 s is disconnected",
	"retain_every":    "keep and max_bytes are applied every minute",
	"send_retry":      "a replay fails if it can send nothing for 5 s",
	"snapshot_max":    "HTTP accepts no snapshots, so use `moldtape snapshot put`",
}

func (c *loader) warnRetired(at place, key string) {
	text := fmt.Sprintf("the key %s is retired and has no effect: %s; remove it", key, retired[key])
	c.Warnings = append(c.Warnings, at.fault(key, text))
}

// renamed has the former names of keys. They stay valid in files, in --set and as flags.
var renamed = map[string]string{
	"nak_budget": "gap_timeout",
	"nak_rate":   "request_rate",
	"rerequest":  "request_server",
}

// CurrentName returns the present name of a key, which is usually the given one.
func CurrentName(key string) string { return cmp.Or(renamed[key], key) }
