package fields

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file finds out which protocol the messages of a recording have, because the recording states only its framing. A
// protocol is either a table in this package, or a venue's schema in SBE (Simple Binary Encoding), which the user provides.

// The name of some feeds gives their table, or the way in which their packets hold SBE messages.
var (
	tables   = map[string]*Protocol{feed.CboeName: PITCH, feed.NYSEName: Pillar}
	framings = map[string]*framing{feed.CMEName: cmeFraming, feed.MEMXName: memxFraming, "b3-umdf": b3Framing, "euronext-optiq": optiqFraming}
)

// Detect returns the protocol of a recording, or nil if nothing describes it. The sample
// begins with its first packets. The calendar gives the dates of ITCH.
//
// Each SBE message is read with the schema that has its id and the nearest version. Of equal
// schemas, the earlier one wins.
//
// Cboe and NYSE also send dialects of PITCH and Pillar, which have the same types with other layouts. For those, the
// result decodes no message unless a schema fits, and its Problem says so.
func Detect(f moldcast.Feed, sample []moldcast.Piece, schemas ...*Schema) (_ *Protocol, calendar Calendar) {
	if f.LoopOf != "" { // The recording is of a group on which a venue repeats its snapshots.
		return detectLoop(f.Venue(), sample, schemas)
	}
	var messages [][]byte
	for _, p := range sample {
		if id, isIEX := feed.IEXProtocolID(f, p.Header); isIEX && ofIEX(id) != nil {
			return ofIEX(id), calendar
		}
		for p.Msgs.Len() > 0 {
			msg := p.Msgs.Next()
			messages = append(messages, msg)
			if sinceMidnight, _ := ITCHTime(msg); isITCH(msg) {
				calendar.Learn(sinceMidnight, p.Time)
			}
		}
	}
	switch {
	case f.Name == moldcast.DefaultFeed && AreITCH(messages):
		return ITCH, calendar
	case tables[f.Name] != nil:
		p := tableOf(f, sample).orDialect(messages)
		if p.isDialect { // A schema may decode what the table cannot.
			byScore := func(a, b *Protocol) int { return a.fitOf(messages).score - b.fitOf(messages).score }
			p = slices.MaxFunc([]*Protocol{p, findSBE(f, schemas, messages)}, byScore)
		}
		return p, calendar
	case framings[f.Name] != nil:
		return detectSBE(framings[f.Name], schemas, messages), calendar
	case f.Spec == "" && areB3(messages): // B3 may have been recorded as a raw feed.
		return detectSBE(b3Framing, schemas, messages), calendar
	case len(schemas) > 0:
		return findSBE(f, schemas, messages), calendar
	}
	return nil, calendar
}

// tableOf returns the version of a feed's table that was in use when the venue sent the sample.
func tableOf(f moldcast.Feed, sample []moldcast.Piece) *Protocol {
	votes := 0 // for an old table; one wrong time must not decide
	for _, p := range sample {
		if p.Header.Sent.IsSet() {
			votes += cmp.Compare(xdpUntil, p.Header.Sent)
		}
	}
	if f.Name == feed.NYSEName && votes > 0 {
		return XDP
	}
	return tables[f.Name]
}

// scoreOfMessage is the score of a decoded message. If it has the length that it states, it gets one more, which decides a tie.
const scoreOfMessage = 1000

// A sampleFit says how well a protocol decodes a sample of messages.
type sampleFit struct {
	messages, undecoded int
	score               int     // see scoreOfMessage
	headers             []entry // of the last message that is not decoded
}

// fitOf decodes a sample with p. A Selector without types and symbols serves as the decoder: it splits a packet into its SBE
// messages, and leaves the result for the current one in s.decoded.
func (p *Protocol) fitOf(sample [][]byte) (result sampleFit) {
	s, _ := NewSelector(p, nil, nil) // It fails only for wrong types or symbols, and gets none.
	for _, msg := range sample {
		s.Select(&Message{Data: msg}, func(m *Message) {
			result.messages++
			if s.decoded.problem != "" {
				result.undecoded++
				result.headers = slices.Clone(s.decoded.headers)
				return
			}
			result.score += scoreOfMessage
			if s.decoded.claimedLength == len(m.Data) {
				result.score++
			}
		})
	}
	return result
}

// orDialect returns p if the sample fits it, apart from a few odd messages. Otherwise the recording is of a dialect, which
// has the same types with other layouts. The result is then a copy of p that decodes nothing, because even a message that
// seems to fit may mean something else.
func (p *Protocol) orDialect(sample [][]byte) *Protocol {
	s := p.fitOf(sample)
	if tolerated := 2 + s.messages/5; s.undecoded <= tolerated {
		return p
	}
	dialect := *p
	dialect.isDialect = true
	dialect.Problem = fmt.Sprintf("%d of %d sampled messages do not fit %s for equities, so this is another dialect, and no message is decoded",
		s.undecoded, s.messages, p.Name)
	return &dialect
}

// detectSBE returns the protocol of an SBE feed. If the schemas do not decode the whole sample, its Problem names the
// schema that is needed.
func detectSBE(f *framing, schemas []*Schema, sample [][]byte) *Protocol {
	p := newSBE(f, schemas)
	s := p.fitOf(sample)
	if s.undecoded == 0 {
		return p
	}
	p.IsMisfit = s.undecoded > s.messages/2
	problem := "the fields of SBE messages need the venue's schema"
	var given []string
	for _, schema := range schemas {
		given = append(given, describeSchema(uint64(schema.ID), uint64(schema.Version)))
	}
	given = slices.Compact(slices.Sorted(slices.Values(given))) // A schema may be both stored and named.
	if len(given) > 0 {
		problem = fmt.Sprintf("%s does not fit %d of %d sampled messages", strings.Join(given, " or "), s.undecoded, s.messages)
	}
	h := &s.headers[1] // The packet's header comes first, and then this one of the message.
	needed := describeSchema(h.number(h.slot("schema")), h.number(h.slot("version")))
	p.Problem = fmt.Sprintf("%s: pass the XML of %s with --schema FILE; %s", problem, needed, f.source)
	return p
}

func describeSchema(id, version uint64) string {
	return fmt.Sprintf("schema %d version %d", id, version)
}

// AreITCH reports whether most messages of a sample are of ITCH 5.0. Neither MoldUDP64 nor
// BinaryFILE says what it carries.
func AreITCH(sample [][]byte) bool {
	fitting := 0
	for _, msg := range sample {
		if isITCH(msg) {
			fitting++
		}
	}
	return fitting > len(sample)/2
}

// isITCH reports whether a message has a type, its exact size and a possible time of ITCH 5.0.
func isITCH(msg []byte) bool {
	_, hasTime := ITCHTime(msg)
	l := ITCH.layoutOf(ITCH.codeOf(msg))
	return l != nil && len(msg) == l.size && hasTime
}
