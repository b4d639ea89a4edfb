package capture

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/verify"
)

// LinesOfDays finds the lines that were dead or lossy on the days that `verify DATE` has judged. A venue sends each feed
// on redundant lines, A and B. So a day can be complete although one has failed, and the operator should learn of that before
// the other one fails too.
//
// It reads only the stored statistics. The units of a channel (its partitions, which have their own numbers) count together,
// because a line may carry only some of them.
func LinesOfDays(days []*verify.Day) []health.Group {
	all := map[string]*channelDay{}
	for _, day := range days {
		for _, r := range day.Recordings {
			v := r.View()
			name := v.Info().BaseChannel() + "/" + day.Date
			if all[name] == nil {
				all[name] = &channelDay{lines: map[string]lineDay{}}
			}
			all[name].add(v, day, r.Messages+r.Missing)
		}
	}
	var problems []health.Problem
	for _, name := range slices.SortedFunc(maps.Keys(all), health.CompareNames) {
		problems = append(problems, all[name].problems(name)...)
	}
	return health.Grouped(problems)
}

// A channelDay sums the statistics of all recordings of one channel on one date.
type channelDay struct {
	packets uint64
	lines   map[string]lineDay
}

// A lineDay is the part of a channelDay for one line.
type lineDay struct {
	packets    uint64
	owed, lost uint64 // the messages that the line should have delivered, and those that it has missed
	isStandby  bool   // the line is configured as one that may be silent
}

// add adds the statistics of one recording. messages is how many it should have, including the missing ones.
func (d *channelDay) add(v *store.View, day *verify.Day, messages uint64) {
	if v.Feed().LineCopy { // A raw copy of one line repeats packets that the merged recording has counted.
		return
	}
	for _, configured := range linesAtEndOf(v, day) {
		l := d.lines[configured.Line]
		l.isStandby = configured.Standby
		d.lines[configured.Line] = l
	}
	for _, measured := range report.LinesOf(v, report.Window{From: day.From, To: day.To, Steps: 1}).Lines {
		l := d.lines[measured.Line]
		l.packets += measured.Total.Packets
		l.lost += min(measured.Total.Lost, messages) // The statistics are coarser than a period that the user has typed.
		l.owed += messages
		d.lines[measured.Line] = l
		d.packets += measured.Total.Packets
	}
}

// linesAtEndOf returns the lines that were configured in the last capture of a day. The measurements alone would not show a
// dead line, because they lack a line that has never delivered a packet of this recording.
func linesAtEndOf(v *store.View, day *verify.Day) []LineStatus {
	var last store.CaptureInfo
	for f := range v.Files() {
		for _, c := range f.Captures {
			if day.To.IsZero() || c.Began.Before(day.To) {
				last = c
			}
		}
	}
	var stats CaptureStats
	_ = json.Unmarshal(last.Stats, &stats) // An import has none.
	return stats.Lines
}

func (d *channelDay) problems(name string) (problems []health.Problem) {
	for line, l := range d.lines {
		add := func(kind health.Kind, text string) {
			problems = append(problems, health.Problem{Kind: kind, Channel: name, Line: line, Text: text})
		}
		switch share := float64(l.lost) / float64(max(l.owed, l.lost, 1)); {
		case l.isStandby, d.packets == 0: // A standby line may be silent. If no line has delivered, none stands out.
		case l.packets == 0:
			add(health.DayDead, "no message")
		case share >= lossyShare:
			add(health.DayLossy, fmt.Sprintf("%s lost on this line, %.1f%%", humanize.Comma(int64(l.lost)), 100*share))
		}
	}
	return problems
}
