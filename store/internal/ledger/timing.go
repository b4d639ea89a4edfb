package ledger

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/moldcast"
)

// This file records which device has stamped the packets of a recording: the host, the network card or a switch. Reports and
// signed statements show that, so that a reader knows how exact the times are.

// These two sources of times are usually not stored as a Timing. They follow from the command that has written a segment.
const (
	FromFile   moldcast.TimeSource = "file"   // the records of an imported file
	FromRepair moldcast.TimeSource = "repair" // another node, or an interpolation
)

var deviceOf = map[moldcast.TimeSource]string{
	moldcast.FromHost:     "the host",
	moldcast.FromNIC:      "the network card",
	moldcast.FromMetamako: "a switch (metamako)",
	moldcast.FromHPT:      "a switch (hpt)",
	moldcast.FromArista:   "a switch (arista)",
	FromFile:              "the capture file",
	FromRepair:            "the source of a repair",
}

// A Timing names the source of the times of some packets. Repaired packets among them have other times, which it does not
// cover.
type Timing struct {
	Source moldcast.TimeSource `json:"source"`
	Offset time.Duration       `json:"offset_ns,omitempty"` // was added to the times of the source

	// Inexact counts the stored packets that had no usable time of a card or a switch. Their
	// Piece.Time comes from the clock of the host, or of the capture file.
	Inexact uint64 `json:"inexact_packets,omitempty"`
}

// WithoutCount returns the source and the offset of t.
func (t Timing) WithoutCount() Timing { return Timing{Source: t.Source, Offset: t.Offset} }

// String returns a phrase such as "a switch (hpt) with the offset -37s, except for 3 packets".
func (t Timing) String() string {
	text := cmp.Or(deviceOf[t.Source], fmt.Sprintf("%+q", t.Source))
	if t.Offset != 0 {
		text += " with the offset " + strings.Replace(t.Offset.String(), "µ", "u", 1) // A statement is ASCII.
	}
	if t.Inexact > 0 {
		text += ", except for " + english.Plural(int(t.Inexact), "packet", "")
	}
	return text
}

// Timings has one entry for each source and offset, in the order of their first use.
type Timings []Timing

// With returns the sum of all and more. It does not change all, because copies of a Notes value share that slice.
func (all Timings) With(more ...Timing) Timings {
	for _, t := range more {
		all = slices.Clone(all)
		i := slices.IndexFunc(all, func(o Timing) bool { return o.WithoutCount() == t.WithoutCount() })
		if i < 0 {
			all = append(all, t)
		} else {
			all[i].Inexact += t.Inexact
		}
	}
	return all
}

func (all Timings) String() string {
	var phrases []string
	for _, t := range all {
		phrases = append(phrases, t.String())
	}
	return strings.Join(phrases, "; also from ")
}
