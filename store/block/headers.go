package block

import "github.com/moldtape/moldtape/moldcast"

// The numbers that describe the header of a packet.
const (
	fieldSent   = iota // its send time, minus the predicted one
	fieldOffset        // its offset, minus the predicted one
	fieldSize          // its size, minus that of the messages
	fieldFlags         // the bits that differ from the previous header
	headerFields
)

// hasHeader is set in the origin of a packet whose header is not zero.
const hasHeader = 1 << 16

// headerWriter collects the headers that are not zero.
type headerWriter struct {
	first, last moldcast.Header
	steps       []step // of the send time
	fields      [headerFields][]uint64
}

// nextOffset predicts the offset after h. A feed that has no offsets stays at 0.
func nextOffset(h moldcast.Header) uint64 {
	if h.Offset == 0 {
		return 0
	}
	return h.Offset + uint64(h.Size)
}

// add returns the ns since the previous send time.
func (w *headerWriter) add(p *moldcast.Piece, byClock int64) int64 {
	h := p.Header
	if len(w.steps) == 0 {
		w.first = moldcast.Header{Sent: h.Sent, Offset: h.Offset, Flags: h.Flags}
		w.last = w.first
	}
	elapsed, f := int64(h.Sent-w.last.Sent), &w.fields
	w.steps = append(w.steps, step{elapsed, byClock})
	f[fieldOffset] = append(f[fieldOffset], zigzag(int64(h.Offset-nextOffset(w.last))))
	f[fieldSize] = append(f[fieldSize], uint64(h.Size-uint32(len(p.Msgs.Framed()))))
	f[fieldFlags] = append(f[fieldFlags], uint64(h.Flags^w.last.Flags))
	w.last = h
	return elapsed
}

func (w *headerWriter) reset() {
	w.steps = w.steps[:0]
	for i := range w.fields {
		w.fields[i] = w.fields[i][:0]
	}
}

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
	last   moldcast.Header
	row    int
	fields [headerFields][]uint64
}

func (r *headerReader) open(in *columnReader, origins []uint64) {
	count := 0
	for _, origin := range origins {
		count += int(origin / hasHeader % 2)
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

// next sets the header of p, and returns the ns since the previous send time.
func (r *headerReader) next(p *moldcast.Piece, byClock int64) int64 {
	f, i := &r.fields, r.row
	elapsed := byClock + unzigzag(f[fieldSent][i])
	p.Header = moldcast.Header{
		Sent:   r.last.Sent + moldcast.Stamp(elapsed),
		Offset: nextOffset(r.last) + uint64(unzigzag(f[fieldOffset][i])),
		Size:   uint32(len(p.Msgs.Framed())) + uint32(f[fieldSize][i]),
		Flags:  r.last.Flags ^ uint32(f[fieldFlags][i]),
	}
	r.last, r.row = p.Header, i+1
	return elapsed
}
