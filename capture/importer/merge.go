package importer

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// This file is the second pass for one batch of capture files. It has two stages, each on its own goroutine:
//
//	fileMerger     reads the files, merges them by time, and puts their datagrams into the sorter
//	batchReader    takes the datagrams from there, parses them, and passes them to their channels
//
// Only the second stage reports faults, and changes the channels and the archive. So the result does not depend on which stage is
// faster. The first stage writes only the notes on each file, which nobody reads until both stages have ended.

// A handover passes the next datagrams of the sorter to the second stage.
type handover struct {
	end  uint   // the position after the last one
	then func() // runs in the second stage after they are imported; may be nil
}

// importCaptures runs both stages.
func (im *importer) importCaptures(ctx context.Context, files []*file, streams *streams) (err error) {
	reading, stopReading := context.WithCancel(ctx)
	defer stopReading()
	handovers := make(chan handover, maxHandovers)
	c := &batchReader{im: im, streams: streams, next: im.sorter.first, out: merge.Packet{Origin: new(merge.Origin)}}
	m := &fileMerger{im: im, streams: streams, handovers: handovers}
	go m.run(reading, files)
	for h := range handovers { // After an error, this waits until the files are closed.
		if err == nil {
			err = c.addUpTo(h.end)
		}
		if err != nil {
			stopReading()
		} else if h.then != nil {
			h.then()
		}
	}
	if err != nil {
		return err
	}
	return ctx.Err()
}

// A fileMerger is the first stage. A file itself is only roughly in order, so im.sorter holds back the latest sortWindow datagrams.
type fileMerger struct {
	im        *importer
	streams   *streams
	handovers chan<- handover
}

// run reads the files to their ends, or until ctx is done.
func (m *fileMerger) run(ctx context.Context, files []*file) {
	defer close(m.handovers)
	im := m.im
	var queue []*fileReader
	for _, f := range files {
		queue = append(queue, &fileReader{im: im, file: f, due: f.period.from})
	}
	slices.SortStableFunc(queue, (*fileReader).compare)
	previewAt := im.PreviewAfter
	for count := 1; len(queue) > 0; count++ {
		if count == previewAt {
			previewAt *= 2
			earliest := im.earliestUnread(queue)
			m.handOver(func() { im.previewCaptures(earliest) })
		}
		s := queue[0]
		if s.flow != nil {
			if isHandoverDue := im.sorter.push(&s.packet, s.flow); isHandoverDue {
				m.handOver(nil)
			}
		}
		if err := s.read(ctx); err != nil {
			f := s.file
			s.close()
			im.trial.end(err)
			m.handOver(func() { im.reportEnd(ctx, f, err) })
			queue = queue[1:]
			continue
		}
		s.flow = m.streamOf(&s.packet)
		// A time after the end of the file is wrong, and must not hold back what follows.
		if s.flow != nil && s.packet.Stamp <= s.file.period.to {
			s.due = s.packet.Stamp
		}
		// Move s back to its new place in the queue.
		for i := 1; i < len(queue) && queue[i].compare(s) < 0; i++ {
			queue[i-1], queue[i] = queue[i], s
		}
	}
	im.sorter.releaseAll()
	m.handOver(nil)
}

// handOver passes on the datagrams that the sorter has released. It waits while the second stage is too far behind.
func (m *fileMerger) handOver(then func()) { m.handovers <- handover{m.im.sorter.first, then} }

// streamOf returns the stream of p, or nil if p is not to be imported. It reports a damaged datagram.
func (m *fileMerger) streamOf(p *dissect.Packet) *capfile.Flow {
	flow, fault := m.streams.Judge(p)
	if t := m.im.trial; t != nil && !t.holdsFor(p, flow) {
		return nil
	}
	switch {
	case flow == nil:
		return nil
	case m.im.isReadLast[p.Dst] != m.streams.readsLastLines:
		// Some lines with a wrong clock (isReadLast) are read after all others, in a further round (readsLastLines). Each round
		// skips the lines of the other.
		return nil
	case fault != dissect.Whole:
		damaged := *p
		m.handOver(func() { _ = m.im.reject(&damaged, fault.String()) })
		return nil
	}
	return flow
}
