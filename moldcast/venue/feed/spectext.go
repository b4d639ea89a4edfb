package feed

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file turns the text of a FramingSpec, such as "order=big header=16 sequence=2:4 count=6:2", into a framing. Users
// may write that text, so each value is first checked against a pattern. NewFramingSpec lists the keys.

// A specKey has the pattern that the value of a key must match, and the description for the error if it does not.
type specKey struct {
	pattern *regexp.Regexp
	want    string
}

func newSpecKey(pattern, want string) specKey {
	return specKey{regexp.MustCompile("^(?:" + pattern + ")$"), want}
}

const (
	specOffset = `\d{1,3}:`
	specValue  = `(?:0x[[:xdigit:]]{1,16}|0|[1-9]\d{0,18})`
)

var (
	sizeKey      = newSpecKey(specOffset+`[1-4](?:\+\d{1,3})?`, "OFFSET:WIDTH with 1 to 4 bytes, and perhaps +N, such as 0:2+2")
	numberKey    = newSpecKey(specOffset+`[1-4]`, "OFFSET:WIDTH with 1 to 4 bytes, such as 2:1")
	conditionKey = newSpecKey(specOffset+`[1-8]=`+specValue+`(?:,`+specValue+`){0,7}`, "OFFSET:WIDTH=VALUE with up to 8 values, such as 10:1=0,0x48")

	specKeys = map[string]specKey{
		"order":         newSpecKey(`big|little`, "big or little"),
		"header":        newSpecKey(`\d{1,3}`, "a number of bytes, 0..999"),
		"sequence":      newSpecKey(specOffset+`[4-8]`, "OFFSET:WIDTH with 4 to 8 bytes, such as 4:4"),
		"numbers":       newSpecKey(`messages|packets`, "messages or packets"),
		"count":         numberKey,
		"size":          sizeKey,
		"length":        sizeKey,
		"session":       newSpecKey(specOffset+`(?:[1-9]|10)`, "OFFSET:WIDTH with 1 to 10 bytes, such as 0:2"),
		"unit":          numberKey,
		"time":          newSpecKey(specOffset+`[4-8]`, "OFFSET:WIDTH with 4 to 8 bytes, such as 8:8"),
		"time_unit":     newSpecKey(`1(?:ns|us|ms|s)`, "1ns, 1us, 1ms or 1s"),
		"heartbeat":     conditionKey,
		"heartbeat_has": newSpecKey(`next|last|none|own`, "next, last, none or own"),
		"next":          newSpecKey(specOffset+`[4-8](?:\+1)?`, "OFFSET:WIDTH with 4 to 8 bytes, and perhaps +1, such as 28:4"),
		"start":         conditionKey,
		"reset":         conditionKey,
		"end":           conditionKey,
		"quiet":         newSpecKey(`[1-9]\d{0,2}(?:ms|s|m)`, "a duration, such as 500ms, 5s or 1m"),
	}

	specName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,31}$`)
)

// CheckSpecKey returns what is wrong with one key of a spec, or nil.
func CheckSpecKey(key, value string) error {
	k, isKnown := specKeys[key]
	if !isKnown {
		return fmt.Errorf("a feed has no key %.64q; want name, %s", key, strings.Join(slices.Sorted(maps.Keys(specKeys)), ", "))
	}
	if !k.pattern.MatchString(value) {
		return fmt.Errorf("%s %.100q: want %s", key, value, k.want)
	}
	return nil
}

// NewFramingSpec returns the framing that text describes. The text has pairs KEY=VALUE with spaces between them.
// It needs order, header and sequence. A field is OFFSET:WIDTH, in bytes from the start of the datagram.
// A condition is FIELD=VALUE[,VALUE]...
//
//	order          big or little, for all fields
//	header         the bytes before the first message; with 0, each message has the fields
//	sequence       the field with the first number; 0 is outside the sequence, and 4 bytes roll over to 1
//	numbers        what the numbers count: messages (the default) or packets
//	count          the field with the number of messages
//	size           the field with the size of the datagram; +N adds the bytes that it omits
//	length         the same for a message, from the start of that message
//	session        the field that names the session; without it, the date does
//	unit           the field that selects one of several sequences
//	time           the field with the send time since 1970, in the time_unit (default 1ns)
//	heartbeat      the condition of a packet that uses no number; so does one without messages
//	heartbeat_has  which number it has: next (the default), last or none; with own, an empty packet uses one
//	next           the field of a heartbeat with the next number, if that is not sequence; +1 if it has the last one
//	start          the condition of a packet that uses no number, and announces that 1 follows
//	reset          the condition of a packet with whose number the sequence begins again
//	end            the condition of the last packet of a session
//	quiet          the longest time between two packets of an idle feed (default 1s)
func NewFramingSpec(name, text string) (*FramingSpec, error) {
	if !specName.MatchString(name) {
		return nil, fmt.Errorf("name %.64q: want 1 to 32 of a-z 0-9 . _ -", name)
	}
	values := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(pair, "=")
		if err := CheckSpecKey(key, value); err != nil {
			return nil, err
		}
		values[key] = value
	}
	for _, key := range []string{"order", "header", "sequence"} {
		if values[key] == "" {
			return nil, fmt.Errorf("%s is missing; want %s", key, specKeys[key].want)
		}
	}
	r := specText(values).spec()
	r.properties = specText(values).properties(name, r)
	r.text = text
	if err := r.plan(); err != nil {
		return nil, err
	}
	return r, nil
}

// Keys returns all keys of s, also those that a recording does not keep.
func (s *FramingSpec) Keys() string {
	return strings.Join(slices.Sorted(strings.FieldsSeq(s.text)), " ")
}

// A specText has the checked values of a spec by their keys. Its methods read a missing one as zero.
type specText map[string]string

var specNumbers = regexp.MustCompile(`\w+`)

func (t specText) field(key string) field {
	f := field{isLittle: t["order"] == "little"}
	_, _ = fmt.Sscanf(t[key], "%d:%d+%d", &f.offset, &f.width, &f.add) // It stops at the first part that is absent.
	return f
}

func (t specText) condition(key string) condition {
	c := condition{field: t.field(key)}
	_, list, _ := strings.Cut(t[key], "=")
	for _, text := range specNumbers.FindAllString(list, -1) {
		value, _ := strconv.ParseUint(text, 0, 64)
		c.values = append(c.values, value)
	}
	return c
}

func (t specText) duration(key string, fallback time.Duration) time.Duration {
	d, _ := time.ParseDuration(t[key])
	return cmp.Or(d, fallback)
}

// receiverKeys are the keys on which no stored message depends. A recording does not keep them, so it
// continues when they change, and a version that does not know them can replay it.
var receiverKeys = []string{"quiet", "next"}

// stored returns the text that a recording keeps. Its keys are sorted, so equal specs give equal texts.
// It lacks the receiverKeys.
func (t specText) stored() string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(t)) {
		if !slices.Contains(receiverKeys, key) {
			pairs = append(pairs, key+"="+t[key])
		}
	}
	return strings.Join(pairs, " ")
}

func (t specText) spec() *FramingSpec {
	header, _ := strconv.Atoi(t["header"])
	return &FramingSpec{
		header: header, sequence: t.field("sequence"), count: t.field("count"), size: t.field("size"), length: t.field("length"),
		session: t.field("session"), unit: t.field("unit"), time: t.field("time"), timeUnit: t.duration("time_unit", time.Nanosecond),
		heartbeat: t.condition("heartbeat"), start: t.condition("start"), reset: t.condition("reset"), end: t.condition("end"),
		nextField: t.field("next"),
	}
}

func (t specText) properties(name string, r *FramingSpec) Properties {
	p := Properties{
		Name: name, Spec: t.stored(), Covers: CoversChannel, Restart: RestartSequence,
		Counts:         cmp.Or(Counts(t["numbers"]), CountsMessages),
		Heartbeats:     cmp.Or(Heartbeats(t["heartbeat_has"]), HeartbeatNext),
		Retransmission: "unknown", Snapshot: "unknown", Lasts: moldcast.LastsDay,
		Endless: !r.end.isSet(), ResetsUp: r.reset.isSet(), RollsOver: r.sequence.width == 4,
		Quiet: t.duration("quiet", time.Second), MaxCount: maxSpecCount,
		AcceptsAny: !r.size.isSet() && !r.length.isSet(), // Nothing can contradict the size of a datagram.
	}
	if r.unit.isSet() {
		p.Covers = CoversUnit
	}
	if r.session.isSet() {
		p.Restart = RestartSession
	}
	if p.Counts == CountsPackets {
		p.MaxCount = 1
		p.MayBeSBE = true
	}
	return p
}

// plan decides how s stores a datagram, or returns why its keys do not fit together.
//
// If the numbers count messages and those have a length, s splits a datagram and stores them one by one. It must then keep
// the bytes of the header that no key describes, so that it can rebuild the datagram. Otherwise it stores the whole one.
func (s *FramingSpec) plan() error {
	countsMessages := s.properties.Counts == CountsMessages
	s.splits = countsMessages && s.length.isSet()
	s.messages = layout{header: s.length.next(), length: func(m []byte) int { return int(s.length.get(m)) }}
	s.shortest = s.header
	isKept := bytes.Repeat([]byte{1}, s.header) // 1 for each byte of the header, until a field describes it
	for _, f := range []field{s.sequence, s.count, s.size, s.session, s.unit, s.time} {
		s.shortest = max(s.shortest, f.next())
		clear(f.bytesIn(isKept))
	}
	if !s.splits {
		s.properties.minWhole = s.shortest
		isKept = nil
	}
	for offset, kept := range isKept {
		if kept == 1 {
			s.kept = append(s.kept, offset)
		}
	}
	if len(s.kept) > 0 || s.time.isSet() {
		s.headerFlag = hasHeader // It distinguishes a stored header of zeros from a missing one.
	}
	switch {
	case countsMessages && !s.length.isSet() && !s.count.isSet():
		return errors.New("nothing shows how many messages a datagram has; add count or length, or set numbers to packets")
	case countsMessages && s.properties.Heartbeats == HeartbeatOwn:
		return errors.New("heartbeat_has own is only for numbers that count packets; if a heartbeat is a numbered message, remove the key")
	case len(s.kept) > maxKept:
		return fmt.Errorf("no key describes %d bytes of the header, but at most %d are kept; add time, session or unit, or use count without length", len(s.kept), maxKept)
	}
	return nil
}
