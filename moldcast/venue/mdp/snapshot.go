package mdp

// This file decides what a snapshot loop sends for each instrument. A snapshot cannot mark a level as unknown, and a handler
// notices a wrong book only by a gap in RptSeq. So levels are always sent with the RptSeq to which they belong:
//
//	no entry since a hole         its last book; the next entry shows the handler whether that is still current
//	unknown levels after a gap    the book before the gap, so that the handler sees the gap too, and waits
//
// The one exception is a book that has never been whole since a late join. Its known levels are sent, because there is no other
// book, and a handler could otherwise not start. The handler shifts the levels that it lacks like empty ones, so its book
// becomes whole together with ours.

// A Snapshot is what a loop sends for an instrument. Nobody changes it.
type Snapshot struct {
	Definition
	State
	Status  uint8 // CME's SecurityTradingStatus, or 0 if it is unknown
	IsWhole bool  // It is certain to be the venue's present book.

	firstRptSeq uint32 // as in Instrument
}

// Snapshots copies all instruments between two events, in the order in which they have appeared.
func (c *Channel) Snapshots() []Snapshot {
	all := make([]Snapshot, len(c.Instruments))
	for n, i := range c.Instruments {
		all[n] = Snapshot{Definition: i.Definition, State: i.State.clone(), Status: c.statusOf(i), IsWhole: c.Fault(i) == "", firstRptSeq: i.FirstRptSeq}
		if i.BeforeGap != nil && c.unknownLevels(i) != "" {
			all[n].State = *i.BeforeGap
		}
	}
	return all
}

// WithLater completes the snapshots of a channel from ones that were taken later in the same recording. A snapshot must
// state each instrument's last RptSeq, but after a late join that is unknown until the instrument's first entry. The later
// snapshots have seen that entry, so the number before it is used. WithLater modifies the slice now.
func WithLater(now, later []Snapshot) []Snapshot {
	indexOf := map[int32]int{}
	for n, s := range now {
		indexOf[s.ID] = n
	}
	for _, s := range later {
		n, exists := indexOf[s.ID]
		if !exists {
			n = len(now)
			// If its first entry is number 1, its book is known to be empty until then.
			now = append(now, Snapshot{Definition: s.Definition, IsWhole: s.firstRptSeq == 1})
		}
		if now[n].firstRptSeq == 0 {
			now[n].RptSeq = max(s.firstRptSeq, 1) - 1
		}
	}
	return now
}
