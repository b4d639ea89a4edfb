package linestats

import "github.com/moldtape/moldtape/moldcast/hist"

// Totals describe one take, or all takes of a channel.
type Totals struct {
	Lines  []Stats        // up to the highest line that has delivered a packet
	Repair hist.Histogram // how long recovered gaps were open, in ns
}

// Add adds the totals of another take.
func (t *Totals) Add(o *Totals) {
	t.Repair.Merge(&o.Repair)
	for i := range o.Lines {
		if i == len(t.Lines) {
			t.Lines = append(t.Lines, Stats{})
		}
		t.Lines[i].Add(&o.Lines[i])
	}
}
