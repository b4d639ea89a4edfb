package block

import "github.com/moldtape/moldtape/moldcast"

// This file stores the fields of a venue's packet header that a replay needs: the send time, the stream offset and the flags.
// MoldUDP64 has none, but feeds such as IEX do. Each field is predicted from the previous header, and only the error is
// stored, which is usually 0 or small.
//
// The stream offset counts the bytes of all earlier messages, so the size of a packet predicts the next offset. An error may be
// negative, so zigzag first maps it to a small unsigned number.

// The numbers that describe the header of a packet.
const (
	fieldSent   = iota // its send time, minus the predicted one
	fieldOffset        // its offset, minus the predicted one
	fieldFlags         // the bits that differ from the previous header
	headerFields
)

// hasHeader is a bit in the origin of a packet, the number that also has its line and its flags (fieldOrigin). It is set if the
// packet's header is not zero.
const hasHeader = 1 << 16

// headerWriter collects the headers that are not zero.
type headerWriter struct {
	first  moldcast.Header
	last   moldcast.Header // the previous header, with the offset that it predicts for the next one
	steps  []step          // for each header, the ns since the previous send time: actual, and as the messages predict them
	fields [headerFields][]uint64
}

// predictNextHeader predicts the header after that of p. A feed that has no offsets stays at 0.
func predictNextHeader(p *moldcast.Piece) moldcast.Header {
	if p.Header.Offset == 0 {
		return p.Header
	}
	return p.Header.After(len(p.Msgs.Framed()))
}

// add collects the header of p. The argument byClock is the elapsed time according to the timestamp in its messages. It
// returns the ns since the previous send time.
func (w *headerWriter) add(p *moldcast.Piece, byClock int64) int64 {
	h := p.Header
	if len(w.steps) == 0 {
		w.first, w.last = h, h
	}
	elapsed, f := int64(h.Sent-w.last.Sent), &w.fields
	w.steps = append(w.steps, step{elapsed, byClock})
	f[fieldOffset] = append(f[fieldOffset], zigzag(int64(h.Offset-w.last.Offset)))
	f[fieldFlags] = append(f[fieldFlags], uint64(h.Flags^w.last.Flags))
	w.last = predictNextHeader(p)
	return elapsed
}

func (w *headerWriter) reset() {
	w.steps = w.steps[:0]
	for i := range w.fields {
		w.fields[i] = w.fields[i][:0]
	}
}

// write stores the first header, and a list of numbers for each field. With useClock, the timestamps in the messages predict
// the send times.
func (w *headerWriter) write(out *columnWriter, useClock bool) {
	if len(w.steps) == 0 {
		return
	}
	sent := resized(w.fields[fieldSent], len(w.steps))
	for i, s := range w.steps {
		if !useClock {
			s.predicted = 0
		}
		sent[i] = zigzag(s.actual - s.predicted)
	}
	w.fields[fieldSent] = sent

	out.number(uint64(w.first.Sent))
	out.number(w.first.Offset)
	out.number(uint64(w.first.Flags))
	for _, values := range w.fields {
		out.numbers(values)
	}
}

// headerReader reads what a headerWriter wrote.
type headerReader struct {
	last   moldcast.Header // as in headerWriter
	row    int             // the index of the next header in fields
	fields [headerFields][]uint64
}

// open reads the numbers of all headers. The origins of the packets say how many there are.
func (r *headerReader) open(in *columnReader, origins []uint64) {
	count := 0
	for _, origin := range origins {
		count += int(bit(origin&hasHeader != 0))
	}
	if count == 0 {
		return
	}
	r.row = 0
	r.last = moldcast.Header{Sent: moldcast.Stamp(in.script.uvarint()), Offset: in.script.uvarint(), Flags: uint32(in.script.uvarint())}
	for i := range r.fields {
		r.fields[i] = resized(r.fields[i], count)
		in.numbers(r.fields[i])
	}
}

// next sets the header of p, and returns the ns since the previous send time. The argument byClock is the prediction of those
// ns from the timestamps in the messages, or 0 if the block uses none.
func (r *headerReader) next(p *moldcast.Piece, byClock int64) int64 {
	f, i := &r.fields, r.row
	elapsed := byClock + unzigzag(f[fieldSent][i])
	p.Header = moldcast.Header{
		Sent:   r.last.Sent + moldcast.Stamp(elapsed),
		Offset: r.last.Offset + uint64(unzigzag(f[fieldOffset][i])),
		Flags:  r.last.Flags ^ uint32(f[fieldFlags][i]),
	}
	r.last, r.row = predictNextHeader(p), i+1
	return elapsed
}
