package impair

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A setting is one NAME=VALUE of the text form.
type setting struct {
	name  string
	field any // a pointer into a Config
}

func (c *Config) settings() []setting {
	return []setting{
		{"loss", &c.Loss}, {"drop", &c.Script}, {"drop-every", &c.DropEvery}, {"burst", &c.BurstLoss}, {"burst-length", &c.BurstLen},
		{"duplicate", &c.Duplicate}, {"reorder", &c.Reorder}, {"depth", &c.Depth}, {"jitter", &c.Jitter}, {"seed", &c.Seed},
	}
}

// UnmarshalText replaces c by a list such as loss=0.01,reorder=0.01,seed=7.
//
//	loss=P                  lose a packet with probability P
//	drop=FIRST[..LAST]      lose exactly these messages; it can be repeated
//	drop-every=N            lose every N-th packet
//	burst=P,burst-length=N  lose N packets in a row with probability P
//	duplicate=P             send a packet twice
//	reorder=P[,depth=N]     send a packet after at most N later ones
//	jitter=DUR              delay each packet by up to DUR
//	seed=N                  select the random sequence; the default is 1
func (c *Config) UnmarshalText(text []byte) error {
	*c = Config{Seed: 1}
	settings, seen := c.settings(), map[string]bool{}
	for part := range strings.SplitSeq(string(text), ",") {
		name, value, _ := strings.Cut(part, "=")
		i := slices.IndexFunc(settings, func(s setting) bool { return s.name == name })
		switch {
		case i < 0:
			return fmt.Errorf("%q is unknown; want loss=P, duplicate=P, reorder=P, depth=N, burst=P, burst-length=N, drop=FIRST..LAST, drop-every=N, jitter=DUR or seed=N", name)
		case seen[name] && name != "drop":
			return fmt.Errorf("%s is given twice", name)
		}
		seen[name] = true
		if form, ok := settings[i].parse(value); !ok {
			return fmt.Errorf("%s: want %s", part, form)
		}
	}
	switch {
	case seen["burst"] != seen["burst-length"]:
		return errors.New("want both burst and burst-length, such as burst=0.001,burst-length=20")
	case seen["depth"] && !seen["reorder"]:
		return fmt.Errorf("depth needs reorder, such as reorder=0.01,depth=%d", c.Depth)
	case c.BurstLen > MaxBurst:
		return fmt.Errorf("burst-length=%d: want 1..%d", c.BurstLen, MaxBurst)
	case c.Depth > MaxDepth:
		return fmt.Errorf("depth=%d: want 1..%d", c.Depth, MaxDepth)
	case c.Jitter < 0 || c.Jitter > MaxJitter:
		return fmt.Errorf("jitter=%v: want 0..%v", c.Jitter, MaxJitter)
	}
	return nil
}

// parse sets the field, and reports whether text is valid. form describes the valid values, for an error message.
func (s setting) parse(text string) (form string, ok bool) {
	var err error
	switch p := s.field.(type) {
	case *float64:
		*p, err = strconv.ParseFloat(text, 64)
		return "a probability, 0..1", err == nil && *p >= 0 && *p <= 1
	case *int:
		*p, err = strconv.Atoi(text)
		return "a number of packets from 1", err == nil && *p >= 1
	case *time.Duration:
		*p, err = time.ParseDuration(text)
		return "a duration, such as 2ms", err == nil
	case *Script:
		messages, ok := parseRange(text)
		*p = append(*p, Fault{Action: Drop, Messages: messages})
		return "a sequence number from 1, or a rising range such as 53500..53600", ok
	case *uint64:
		*p, err = strconv.ParseUint(text, 10, 64)
	}
	return "a whole number from 0", err == nil
}

// parseRange reads FIRST or FIRST..LAST.
func parseRange(text string) (r moldcast.Range, ok bool) {
	from, to, isRange := strings.Cut(text, "..")
	if !isRange {
		to = from
	}
	first, firstErr := strconv.ParseUint(from, 10, 64)
	last, lastErr := strconv.ParseUint(to, 10, 64)
	r = moldcast.Range{First: moldcast.Seq(first), Next: moldcast.Seq(last) + 1}
	return r, firstErr == nil && lastErr == nil && first > 0 && !r.Empty()
}

// String returns the form that UnmarshalText reads. Of the Script, it has only the drops.
func (c Config) String() string {
	var parts []string
	add := func(name string, value any, isSet bool) {
		if isSet {
			parts = append(parts, fmt.Sprintf("%s=%v", name, value))
		}
	}
	add("loss", c.Loss, c.Loss > 0)
	for _, f := range c.Script {
		add("drop", f.Messages, f.Action == Drop)
	}
	add("drop-every", c.DropEvery, c.DropEvery > 0)
	add("burst", c.BurstLoss, c.BurstLoss > 0)
	add("burst-length", c.BurstLen, c.BurstLoss > 0)
	add("duplicate", c.Duplicate, c.Duplicate > 0)
	add("reorder", c.Reorder, c.Reorder > 0)
	add("depth", c.Depth, c.Reorder > 0 && c.Depth != 0 && c.Depth != DefaultDepth)
	add("jitter", c.Jitter, c.Jitter > 0)
	add("seed", c.Seed, true)
	return strings.Join(parts, ",")
}
