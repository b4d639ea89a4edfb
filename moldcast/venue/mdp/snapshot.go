package mdp

// This file decides what a snapshot loop sends for each instrument. A snapshot cannot mark a level as unknown, and a handler
// notices a wrong book only by a gap in RptSeq. So levels are always sent with the RptSeq to which they belong:
//
//	no entry since a hole         its last book; the next entry shows the handler whether that is still current
//	unknown levels after a gap    the book before the gap, so that the handler sees the gap too, and waits
//	not whole since a late join   the known levels, because there is no other book
//
// A handler shifts the levels that it lacks like empty ones, so its book becomes whole together with ours. But some handlers
// wait for only a few rounds. So the known levels are also sent if the recording shows that later entries complete them.

// A Snapshot is what a loop sends for an instrument. Nobody changes it.
type Snapshot struct {
	Definition
	State
	Status  uint8 // CME's SecurityTradingStatus, or 0 if it is unknown
	IsWhole bool  // It is certain to be the venue's present book.

	firstRptSeq uint32 // as in Instrument
	partial     *State // the present book with its unknown levels, if State is an earlier one
}

// Snapshots copies all instruments between two events, in the order in which they have appeared.
func (c *Channel) Snapshots() []Snapshot {
	all := make([]Snapshot, len(c.Instruments))
	for n, i := range c.Instruments {
		all[n] = Snapshot{Definition: i.Definition, State: i.State.clone(), Status: c.statusOf(i), IsWhole: c.Fault(i) == "", firstRptSeq: i.FirstRptSeq}
		if i.BeforeGap != nil && c.unknownLevels(i) != "" {
			all[n].partial = new(all[n].State)
			all[n].State = *i.BeforeGap
		}
	}
	return all
}

// WithLater improves the snapshots of a channel with ones that were taken later in the same recording. It adds the
// instruments that will appear, and selects the partial books that will become whole. It modifies the slice now.
func WithLater(now, later []Snapshot) []Snapshot {
	indexOf := map[int32]int{}
	for n, s := range now {
		indexOf[s.ID] = n
	}
	for _, s := range later {
		n, exists := indexOf[s.ID]
		if !exists {
			n = len(now)
			now = append(now, Snapshot{Definition: s.Definition})
		}
		now[n].learn(&s)
	}
	return now
}

func (s *Snapshot) learn(later *Snapshot) {
	if s.firstRptSeq == 0 && later.firstRptSeq > 0 { // After a late join, only the first entry shows the present RptSeq.
		s.RptSeq = later.firstRptSeq - 1
		s.IsWhole = s.RptSeq == 0
	}
	if becomesWhole := s.partial != nil && later.Time > s.partial.Time; becomesWhole {
		s.State = *s.partial
	}
}
