package fields

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file finds the messages of an SBE (Simple Binary Encoding) feed for which the user has given a schema, but whose
// venue this package does not know. The schema does not say where its messages lie in a datagram:
//
//	packet header │ prefix │ SBE header, fields │ prefix │ SBE header, fields ...
//
// The sizes of the packet header and the prefix may be unknown, and the prefix may begin with a length. So bestFraming
// searches a sample for the first offset that holds a header of the schema. It then tries each way to explain the bytes
// before that offset, and keeps the one that decodes the most messages.
//
// A framing is one such explanation: the size of the packet header (packet.size), that of the prefix, and the place of the
// length. newSBE makes a Protocol, which is a decoder, from a framing and schemas. Its fitOf decodes a sample, and scores it.

const (
	maxFirstHeader = 128 // bytes between the known header of a packet and its first SBE header
	maxPrefix      = 16  // bytes before each SBE header
	maxExamples    = 8   // stored messages on which each possible framing is tried
)

// lengthFields are the ways in which a prefix may begin with a length: not at all, or in 4 or 2 bytes of either order,
// which may omit themselves from the count. A length of any other form is skipped like the rest of the prefix.
var lengthFields = []feed.Envelope{
	{},
	{LengthWidth: 4}, {LengthWidth: 4, BigEndian: true}, {LengthWidth: 4, Omitted: 4}, {LengthWidth: 4, Omitted: 4, BigEndian: true},
	{LengthWidth: 2}, {LengthWidth: 2, BigEndian: true}, {LengthWidth: 2, Omitted: 2}, {LengthWidth: 2, Omitted: 2, BigEndian: true},
}

// framingOf returns the framing that a recording declares. It assumes that each SBE header directly follows the length of
// its message.
func framingOf(e feed.Envelope) *framing {
	return &framing{
		packet: &layout{size: e.Header}, prefix: e.LengthAt + e.LengthWidth, header: standardHeader,
		length: slot{offset: e.LengthAt, size: e.LengthWidth, bigEndian: e.BigEndian}, omitted: e.Omitted, shortest: e.Shortest,
		source: "if the venue publishes no such schema, then the place of the SBE header is unknown too",
	}
}

// findSBE returns the protocol of a feed whose venue is not known to use SBE, with the framing that fits the sample best.
func findSBE(f moldcast.Feed, schemas []*Schema, sample [][]byte) *Protocol {
	declared := newSBE(framingOf(feed.EnvelopeOf(f)), schemas)
	return detectSBE(declared.bestFraming(sample), schemas, sample)
}

// bestFraming returns the framing with the highest score. Of equal ones, that of p wins.
func (p *Protocol) bestFraming(sample [][]byte) *framing {
	// The longest stored messages are the best examples: they are no heartbeats, and most likely hold several SBE messages.
	// Those below framing.shortest are only placeholders.
	examples := slices.SortedStableFunc(slices.Values(sample), func(a, b []byte) int { return len(b) - len(a) })
	examples = slices.DeleteFunc(examples, func(b []byte) bool { return len(b) < p.framing.shortest })
	examples = examples[:min(len(examples), maxExamples)]
	variants := p.framing.variants(p.firstHeader(examples))
	scores := make([]int, len(variants))
	candidate := *p
	for i, f := range variants {
		candidate.framing = f
		scores[i] = candidate.fitOf(examples).score
	}
	return variants[slices.Index(scores, slices.Max(scores))]
}

// firstHeader returns the lowest offset at which most examples have an SBE message, or else the assumed one.
// Only a majority counts, because the bytes of some fields may look like a header.
func (p *Protocol) firstHeader(examples [][]byte) int {
	for i := range maxFirstHeader {
		at := p.framing.packet.size + i
		s := newSBE(framingOf(feed.Envelope{Header: at}), p.schemas).fitOf(examples)
		if decoded := s.messages - s.undecoded; decoded > s.undecoded {
			return at
		}
	}
	return p.framing.packet.size + p.framing.prefix
}

// variants returns f, and the other framings that have their first SBE header at an offset.
func (f *framing) variants(at int) (all []*framing) {
	unexplained := at - f.packet.size
	same := *f // keeps the declared header and length, and takes the other bytes as the prefix
	same.prefix = unexplained
	all = []*framing{f, &same}
	for prefix := range min(unexplained, maxPrefix) + 1 {
		for _, e := range lengthFields {
			e.Header = at - prefix
			e.Shortest = f.shortest
			v := framingOf(e)
			v.prefix = prefix
			all = append(all, v)
		}
	}
	return all
}
