package importer

import (
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// This file decides which capture files are read together, as one batch. A feed is sent on redundant lines (A, B), and each
// capfile.Flow here is one of them. The arbiter, which merges the lines, must see them side by side, as on the network. But it
// must see each line only once, because numbers that go back look like a restart. So a file that repeats a period of a line
// begins another batch:
//
//	a1.pcap     line A   09:00-10:00    batch 1
//	b.pcap      line B   09:00-11:00    batch 1, merged with line A by time
//	a2.pcap     line A   10:00-11:00    batch 1
//	copy.pcap   line A   10:30-10:45    batch 2

// maxOpen bounds the files of a batch that run side by side. Each needs 700 KiB and its decompressor.
const maxOpen = 256

// A period is the times of the first and the last datagram.
type period struct{ from, to moldcast.Stamp }

// follows reports whether s comes after o. It allows equal times where a capture was cut into files, because a clock may count
// only microseconds.
func (s period) follows(o period) bool { return s.from >= o.to && s != o }

// A batch is files that are imported like one merged file. A file without times or frames is alone.
type batch struct {
	files      []*file
	showsLines bool                     // the files have real addresses and times, so they can be merged by time
	days       map[moldcast.Stamp]bool  // the UTC midnights of all files
	lines      map[*capfile.Flow]period // the period of each line in the last file that has it
	running    []*file                  // the files that have not ended when the last one begins
	to         moldcast.Stamp           // the time of the last datagram
}

func (b *batch) add(f *file) {
	b.files = append(b.files, f)
	b.running = slices.DeleteFunc(b.running, func(o *file) bool { return o.period.to < f.period.from })
	b.running = append(b.running, f)
	b.to = max(b.to, f.period.to)
	maps.Copy(b.days, f.days)
	maps.Copy(b.lines, f.lines)
}

// isContinuedBy reports whether f can be added to b.
func (b *batch) isContinuedBy(f *file) bool {
	repeats := slices.ContainsFunc(f.flows, func(line *capfile.Flow) bool { return !f.lines[line].follows(b.lines[line]) })
	isSameDay := time.Duration(f.period.from-b.to) < continuity.NewDay // no pause of 12 hours lies between them
	return b.showsLines && !repeats && isSameDay && len(b.running) < maxOpen
}

// endsBefore reports whether f has a later datagram than b on any line.
func (b *batch) endsBefore(f *file) bool {
	return slices.ContainsFunc(f.flows, func(line *capfile.Flow) bool { return f.lines[line].to > b.lines[line].to })
}

// batchesOf divides files into batches, and keeps their order as far as possible. An import reads its files twice. s is the
// result of the first pass, which has found the lines and their times, and the second pass stores the batches.
func (s *streams) batchesOf(files []*file) (batches []*batch) {
	newest := slices.Repeat([]*batch{{}}, len(s.families)) // for each family (see below), the batch that a further file may continue
	for _, f := range files {
		family := s.families.find(f.family)
		previous := newest[family]
		// Some lines with a wrong clock are read in an extra round, after all others. Their times are only estimates.
		showsLines := len(f.flows) > 0 && !f.lacksTimes && !s.readsLastLines
		if showsLines && previous.isContinuedBy(f) {
			previous.add(f)
			continue
		}
		b := &batch{showsLines: showsLines, days: map[moldcast.Stamp]bool{}, lines: map[*capfile.Flow]period{}}
		b.add(f)
		batches = append(batches, b)
		if previous.endsBefore(f) { // If f only repeats a period, as copy.pcap does, later files still continue the previous batch.
			newest[family] = b
		}
	}
	return batches
}

// families is a union-find forest over the indexes of the flows. Two streams (flows that parse as a feed) are of one family if
// they share a session or a file. Families are imported one after another, so that few files are open at once.
type families []int

func (parents families) find(i int) int {
	for parents[i] != i {
		i = parents[i]
	}
	return i
}

func (parents families) join(i, j int) {
	i, j = parents.find(i), parents.find(j)
	parents[max(i, j)] = min(i, j)
}

// placeFiles prepares batchesOf: it sets the families, and the streams and the period of each file. s.targets has the channel
// and the line of each stream, and s.scans says for each file when it has datagrams to each address.
func (s *streams) placeFiles() {
	flows := s.Flows()
	s.families = make(families, len(flows)+1) // A file without a flow has family 0, which must exist.
	for i, flow := range flows {
		to, isStream := s.targets[flow]
		if !isStream {
			continue
		}
		// The parent is the first stream of the same channel that shares a session with this one.
		s.families[i] = slices.IndexFunc(flows, func(o *capfile.Flow) bool {
			return s.targets[o].channel == to.channel && capfile.Channel{flow}.Relation(o) != capfile.Unrelated
		})
		for _, scan := range s.scans {
			times := scan.destinations[flow.Dst]
			if times == nil {
				continue
			}
			f := scan.file
			f.flows = append(f.flows, flow)
			f.lines[flow] = *times
			f.period.from = moldcast.MinNonZero(f.period.from, times.from)
			f.period.to = max(f.period.to, times.to)
			f.highestLine = max(f.highestLine, to.line)
			f.family = slices.Index(flows, f.flows[0])
			s.families.join(f.family, i)
		}
	}
}
