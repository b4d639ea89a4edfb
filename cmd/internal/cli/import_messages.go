package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"time"

	"github.com/moldtape/moldtape/capture/capfile"
	"github.com/moldtape/moldtape/capture/capfile/binaryfile"
	"github.com/moldtape/moldtape/capture/capfile/ndjson"
	"github.com/moldtape/moldtape/cmd/internal/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/itch"
)

// importMTU packs what comes without packet boundaries.
const importMTU = 1500

// A packer combines the messages of a file into packets.
type packer struct {
	channel *importer.Channel
	size    int // the most framed bytes of a packet

	packet arbiter.Packet // First is 0 before the first message
	origin arbiter.Origin
	buf    []byte
	n      int // messages in buf
}

func (k *packer) flush() error {
	if k.n == 0 {
		return nil
	}
	k.packet.Msgs, k.packet.Origin = moldcast.MessagesOf(k.buf, k.n), &k.origin
	k.buf, k.n = k.buf[:0], 0
	return k.channel.Add(&k.packet)
}

// add appends a message to the packet if it continues it and fits. Otherwise it
// begins the next packet.
func (k *packer) add(seq moldcast.Seq, at moldcast.Stamp, o *arbiter.Origin, data []byte) error {
	continues := seq == k.packet.First+moldcast.Seq(k.n) && at == k.packet.Stamp &&
		o.Arrival == k.origin.Arrival && o.Line == k.origin.Line && o.Flags == k.origin.Flags
	if !continues || k.n >= moldcast.MaxCount || len(k.buf)+moldcast.LengthSize+len(data) > k.size {
		if err := k.flush(); err != nil {
			return err
		}
	}
	if k.n == 0 {
		k.packet.First, k.packet.Stamp, k.origin = seq, at, *o
	}
	k.buf = moldcast.AppendMessage(k.buf, data)
	k.n++
	return nil
}

// messages imports a file of bare messages.
func (r *importRun) messages(ctx context.Context, in *input, read func(context.Context, *input, io.Reader, *packer) error) error {
	raw, err := in.rewind(r.tick)
	if err != nil {
		return err
	}
	content, _, closer, err := capfile.Decompress(raw)
	if err != nil {
		if errors.Is(err, capfile.ErrCompressed) {
			r.fault(importFault{File: in.name, Reason: err.Error()})
			return nil
		}
		return fmt.Errorf("%s: %w", in.name, err)
	}
	defer closer()
	faults := r.more
	k := &packer{channel: r.im.Channel(cmp.Or(r.flags.channel, "default")), size: moldcast.PayloadSize(importMTU) - moldcast.HeaderSize}
	k.packet.Session = *r.session
	err = read(ctx, in, content, k)
	if ferr := k.flush(); err == nil {
		err = ferr
	}
	if err == nil && k.packet.First == 0 && r.more == faults {
		r.say(in.name + ": holds no message")
	}
	return err
}

// stamps generates times for messages that have none.
type stamps struct {
	base moldcast.Stamp
	rate float64
	itch bool
	day  moldcast.Stamp
	last moldcast.Stamp
}

func (r *importRun) stamps(in *input) *stamps {
	base := moldcast.StampOf(in.time)
	const day = moldcast.Stamp(24 * time.Hour)
	midnight := base - base%day
	return &stamps{base: base, rate: r.flags.rate, itch: r.flags.itch, day: midnight, last: midnight}
}

func (s *stamps) next(i int64, data []byte) moldcast.Stamp {
	switch {
	case s.rate > 0:
		return s.base + moldcast.Stamp(math.Round(float64(i)*(1e9/s.rate)))
	case s.itch:
		if d, ok := itch.Timestamp(data); ok {
			s.last = s.day + moldcast.Stamp(d)
		}
		return s.last // a message without one goes with its predecessor
	}
	return s.base
}

// isFileFault reports whether err concerns the content of a file.
func isFileFault(err error) bool {
	var pe *fs.PathError
	return !errors.As(err, &pe)
}

// take gives the sequence of the next message of a file that names none.
func (r *importRun) take() (moldcast.Seq, bool) {
	seq := r.nextSeq
	if seq == ^moldcast.Seq(0) {
		return 0, false
	}
	r.nextSeq++
	return seq, true
}

var errSeqBeyond = errors.New("sequence beyond 2^64-2")

func (r *importRun) binary(ctx context.Context, in *input, content io.Reader, k *packer) error {
	x := binaryfile.NewReader(content)
	t := r.stamps(in)
	for ; ; r.index++ {
		if r.index%1024 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		pos := x.Pos()
		data, err := x.Next()
		if err == io.EOF {
			if n, err := x.Rest(); err != nil || n > 0 {
				r.fault(importFault{File: in.name, Position: pos, Reason: fmt.Sprintf("%d bytes after the zero length that ends the file", n)})
			}
			return nil
		}
		var fe *binaryfile.Error
		if errors.As(err, &fe) && isFileFault(err) {
			r.fault(importFault{File: in.name, Position: fe.Pos, Reason: fe.Err.Error()})
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", in.name, err)
		}
		seq, ok := r.take()
		switch {
		case len(data) > moldcast.MaxMessage:
			err = fmt.Errorf("message of %d bytes, the longest is %d", len(data), moldcast.MaxMessage)
		case !ok:
			err = errSeqBeyond
		}
		if err != nil {
			r.fault(importFault{File: in.name, Position: pos, Reason: err.Error()})
			return nil
		}
		now := t.next(r.index, data)
		if err := k.add(seq, now, &arbiter.Origin{Pos: pos, Untimed: true, Arrival: now}, data); err != nil {
			return err
		}
	}
}

func (r *importRun) ndjson(ctx context.Context, in *input, content io.Reader, k *packer) error {
	// Boundaries are as the file says.
	k.size = moldcast.MaxMessage + moldcast.LengthSize
	x := ndjson.NewReader(content)
	t := r.stamps(in)
	for ; ; r.index++ {
		if r.index%1024 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		pos, line := x.Pos()
		m, err := x.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			var lf *ndjson.LineError
			if !errors.As(err, &lf) && isFileFault(err) {
				err = &ndjson.LineError{Pos: pos, Line: line, Err: err}
			}
			return r.readFault(in, err)
		}
		seq, ok := m.Seq, true
		if seq == 0 {
			seq, ok = r.take()
		} else if seq == ^moldcast.Seq(0) {
			ok = false
		} else {
			r.nextSeq = seq + 1
		}
		switch {
		case len(m.Data) > moldcast.MaxMessage:
			err = fmt.Errorf("message of %d bytes, the longest is %d", len(m.Data), moldcast.MaxMessage)
		case !ok:
			err = errSeqBeyond
		}
		if err != nil {
			r.fault(importFault{File: in.name, Position: pos, Line: line, Reason: err.Error()})
			return nil
		}
		o := arbiter.Origin{Pos: pos, Untimed: m.Time == 0, Arrival: m.Arrival, Line: m.Line, Flags: m.Flags}
		if o.Untimed {
			m.Time = t.next(r.index, m.Data)
			o.Arrival = cmp.Or(m.Arrival, m.Time)
		}
		if err := k.add(seq, m.Time, &o, m.Data); err != nil {
			return err
		}
		if !m.More {
			if err := k.flush(); err != nil {
				return err
			}
		}
	}
}
