package compare

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/record"
)

// RangeHash is the SHA-256 of consecutive messages as a BinaryFILE, in which each message
// follows its length (16 bits, big-endian). It is equal for equal messages in any archive.
type RangeHash struct {
	Range moldcast.Range
	Hash  [sha256.Size]byte
}

// Hashes returns a hash for each range that is held within r.
func Hashes(ctx context.Context, v *store.View, r moldcast.Range) (hashes []RangeHash, err error) {
	for {
		h := sha256.New()
		hashed, err := eachConsecutive(ctx, v, r, func(p moldcast.Piece) error {
			_, err := h.Write(p.Msgs.Framed())
			return err
		})
		if err != nil || hashed.Empty() {
			return hashes, err
		}
		hashes = append(hashes, RangeHash{hashed, [sha256.Size]byte(h.Sum(nil))})
		r.First = hashed.Next
	}
}

// A Digest is a RangeHash with the SHA-256 of the arrival times. These are a text with one
// line for each message, in nanoseconds since 1970.
type Digest struct {
	RangeHash
	Times [sha256.Size]byte
}

// Copies receive the bytes that a Digest covers.
type Copies struct{ Messages, Times io.Writer }

// DigestOf reads the first range that is held within r. That range is empty if there is none.
func DigestOf(ctx context.Context, v *store.View, r moldcast.Range) (Digest, error) {
	return Copy(ctx, v, r, Copies{io.Discard, io.Discard})
}

// Copy is DigestOf, and also writes what it hashes.
func Copy(ctx context.Context, v *store.View, r moldcast.Range, to Copies) (d Digest, err error) {
	messageHash, timeHash := sha256.New(), sha256.New()
	messages := bufio.NewWriter(io.MultiWriter(messageHash, to.Messages)) // A hash is slow for short writes.
	times := bufio.NewWriter(io.MultiWriter(timeHash, to.Times))
	var lines []byte
	d.Range, err = eachConsecutive(ctx, v, r, func(p moldcast.Piece) error {
		if _, err := messages.Write(p.Msgs.Framed()); err != nil {
			return err
		}
		lines = timesOf(p, lines)
		_, err := times.Write(lines)
		return err
	})
	if err != nil {
		return d, err
	}
	err = errors.Join(messages.Flush(), times.Flush())
	d.Hash = [sha256.Size]byte(messageHash.Sum(nil))
	d.Times = [sha256.Size]byte(timeHash.Sum(nil))
	return d, err
}

// timesOf returns the lines of a packet. It reuses the memory of b.
func timesOf(p moldcast.Piece, b []byte) []byte {
	b = append(strconv.AppendInt(b[:0], int64(p.Arrival), 10), '\n')
	line := b
	for range p.Msgs.Len() - 1 {
		b = append(b, line...)
	}
	return b
}

// eachConsecutive visits the packets of the first range that is held within r, and returns that range.
func eachConsecutive(ctx context.Context, v *store.View, r moldcast.Range, visit func(moldcast.Piece) error) (seen moldcast.Range, _ error) {
	for c := v.Cursor(r.First); c.Seq() < r.Next; {
		p, err := c.Next()
		err = cmp.Or(ctx.Err(), err)
		if err != nil {
			if _, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
				continue
			}
			if err == io.EOF {
				break
			}
			return seen, err
		}
		followsGap := !seen.Empty() && p.First != seen.Next
		if followsGap || p.First >= r.Next {
			break
		}
		p = record.Clip(p, r)
		if err := visit(p); err != nil {
			return seen, err
		}
		seen = moldcast.Range{First: cmp.Or(seen.First, p.First), Next: p.Range().Next}
	}
	return seen, nil
}
