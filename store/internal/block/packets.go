package block

import (
	"math/bits"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// This file stores how the messages of a block were divided into packets, and when and on which line each packet arrived. A
// replay needs that to send the same packets at the same pace.
//
// Each packet becomes five numbers, which are usually 0 or small. Its time is the most costly one, so it is predicted: from
// the timestamp in its last message (the clock), or from the send time in the venue's header.
//
// clock.advance reads that timestamp, and returns the ns since the previous reading. If it has advanced by 1000 ns and the packet
// came 1003 ns after the previous one, only the 3 is stored. The venue's headers themselves are stored by headers.go.
//
// packetWriter.write stores the numbers, and Decoder.readPackets reads them in the same order. Lists go into compressed columns,
// and single values into the script, which is a plain section of the block.

// The numbers that describe a packet.
const (
	fieldGap    = iota // its first sequence, minus the end of the previous packet
	fieldCount         // of its messages
	fieldError         // its time, minus the predicted time
	fieldDelay         // its arrival time, minus its time
	fieldOrigin        // its line, its flags, and whether it has a header
	packetFields
)

// packetWriter collects everything about packets except their messages.
type packetWriter struct {
	clock       clock
	reading     uint32         // of the clock, in the last packet
	first, next moldcast.Seq   // the bounds of the messages so far
	start, time moldcast.Stamp // of the first and the last packet
	steps       []step         // predicted by the clock
	fields      [packetFields][]uint64
	headers     headerWriter
	bySent      []step // of the packets with a header, predicted by their send times
}

// A step is the time from one packet to the next, in ns.
type step struct{ actual, predicted int64 }

func (w *packetWriter) len() int { return len(w.steps) }

func (w *packetWriter) add(p *moldcast.Piece) {
	last, _ := lastOf(p.Msgs.Framed(), p.Msgs.Len())
	if w.len() == 0 {
		w.first, w.next = p.First, p.First
		w.start, w.time = p.Time, p.Time
		w.clock.advance(&w.reading, last) // No time has elapsed in the first packet.
	}
	s := step{int64(p.Time - w.time), w.clock.advance(&w.reading, last)}
	w.steps = append(w.steps, s)
	origin := uint64(p.Flags)<<8 | uint64(p.Line) // hasHeader is the bit above these two bytes.
	if p.Header != (moldcast.Header{}) {
		origin |= hasHeader
		w.bySent = append(w.bySent, step{s.actual, w.headers.add(p, s.predicted)})
	}
	f := &w.fields
	f[fieldGap] = append(f[fieldGap], uint64(p.First-w.next))
	f[fieldCount] = append(f[fieldCount], uint64(p.Msgs.Len()))
	f[fieldDelay] = append(f[fieldDelay], zigzag(int64(p.Arrival-p.Time)))
	f[fieldOrigin] = append(f[fieldOrigin], origin)
	w.next, w.time = p.First+moldcast.Seq(p.Msgs.Len()), p.Time
}

func (w *packetWriter) reset() {
	w.steps = w.steps[:0]
	w.bySent = w.bySent[:0]
	w.reading = 0
	w.headers.reset()
	for i := range w.fields {
		w.fields[i] = w.fields[i][:0]
	}
}

// Many capture files have times in whole microseconds.
const microsecond = 1000

// The options of a block's times.
const (
	optionCoarse = 1 << iota // all steps are whole microseconds, and are stored in that unit
	optionBySent             // the send times predict the times of the packets that have a header
)

// write chooses the prediction of the times that saves the most bits, and stores the numbers of all packets.
func (w *packetWriter) write(out *columnWriter) {
	coarse := !slices.ContainsFunc(w.steps, func(s step) bool { return s.actual%microsecond != 0 })
	// The clock that was chosen for the feed does not suit times that were interpolated during a long repair.
	// It is then dropped for this block, unless it still predicts the send times.
	c, byClock := w.clock, savedBits(w.steps)
	if byClock <= 0 && savedBits(w.headers.steps) <= 0 {
		c = clock{}
	}
	useSent := savedBits(w.bySent) > max(byClock, 0)
	times, bySent := resized(w.fields[fieldError], w.len()), w.bySent
	for i, s := range w.steps {
		if useSent && w.fields[fieldOrigin][i]&hasHeader != 0 {
			s, bySent = bySent[0], bySent[1:]
		} else if c.tick == 0 { // No clock is used, so the whole step is stored.
			s.predicted = 0
		}
		if coarse {
			s = step{s.actual / microsecond, s.predicted / microsecond}
		}
		times[i] = zigzag(s.actual - s.predicted)
	}
	w.fields[fieldError] = times

	out.number(uint64(w.first))
	out.number(uint64(w.start))
	out.number(c.tick)
	out.script = append(out.script, c.offset, bit(c.bigEndian), optionCoarse*bit(coarse)|optionBySent*bit(useSent))
	for _, values := range w.fields {
		out.numbers(values)
	}
	w.headers.write(out, c.tick != 0)
}

// savedBits estimates how many bits the predictions save for each step.
func savedBits(steps []step) float64 {
	const enough = 128 // steps that are examined
	saved, sample := 0, spread(steps, enough)
	for _, s := range sample {
		saved += bits.Len64(zigzag(s.actual)) - bits.Len64(zigzag(s.actual-s.predicted))
	}
	return float64(saved) / float64(max(len(sample), 1))
}

// readPackets divides the messages of the block into packets.
func (d *Decoder) readPackets(pieces []moldcast.Piece, all moldcast.Messages) {
	script, f := &d.in.script, &d.numbers // The script has the single numbers, in the order of packetWriter.write.
	next, time := moldcast.Seq(script.uvarint()), moldcast.Stamp(script.uvarint())
	c := clock{tick: script.uvarint(), offset: script.byte(), bigEndian: script.byte() != 0}
	options := script.byte()
	for i := range f {
		f[i] = resized(f[i], len(pieces))
		d.in.numbers(f[i])
	}
	d.headers.open(&d.in, f[fieldOrigin])
	framed, left := all.Framed(), uint64(all.Len())
	var reading uint32
	for i := range pieces {
		p, count := &pieces[i], f[fieldCount][i]
		p.First = next + moldcast.Seq(f[fieldGap][i])
		isEmptyOrOverflows := p.First+moldcast.Seq(count) <= p.First
		if p.First < max(next, 1) || count > left || isEmptyOrOverflows {
			d.in.fail("packet %d has no valid sequence range", i)
			return
		}
		last, end := lastOf(framed, int(count))
		p.Msgs, framed = moldcast.MessagesOf(framed[:end:end], int(count)), framed[end:]
		next, left = p.First+moldcast.Seq(count), left-count

		if i == 0 {
			c.advance(&reading, last) // No time has elapsed in the first packet.
		}
		predicted, timeError := c.advance(&reading, last), unzigzag(f[fieldError][i])
		if f[fieldOrigin][i]&hasHeader == 0 {
			p.Header = moldcast.Header{}
		} else if bySent := d.headers.next(p, predicted); options&optionBySent != 0 {
			predicted = bySent
		}
		if options&optionCoarse != 0 {
			time += moldcast.Stamp((predicted/microsecond + timeError) * microsecond)
		} else {
			time += moldcast.Stamp(predicted + timeError)
		}
		p.Time, p.Arrival = time, time+moldcast.Stamp(unzigzag(f[fieldDelay][i]))
		p.Line, p.Flags = uint8(f[fieldOrigin][i]), moldcast.PieceFlags(f[fieldOrigin][i]>>8)
	}
	if left > 0 {
		d.in.fail("%d messages are in no packet", left)
	}
}

// zigzag maps 0, -1, 1, -2, … to 0, 1, 2, 3, …, so that a small negative number has few bits too.
func zigzag(n int64) uint64   { return uint64(n<<1 ^ n>>63) }
func unzigzag(u uint64) int64 { return int64(u>>1) ^ -int64(u&1) }

func bit(set bool) byte {
	if set {
		return 1
	}
	return 0
}
