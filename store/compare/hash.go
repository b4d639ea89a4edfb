package compare

import (
	"context"
	"crypto/sha256"
	"io"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// This file hashes messages independently of how they are stored. The hash of a segment's file depends on packets and
// compression, so it differs between sites. These hashes cover only the messages, in a plain form that an auditor can check
// with sha256sum. Signed statements store them, so their form must never change.

// RangeHash is the SHA-256 of consecutive messages as a BinaryFILE, in which each message
// follows its length (16 bits, big-endian). It is equal for equal messages in any archive.
type RangeHash struct {
	Range moldcast.Range
	Hash  [sha256.Size]byte
}

// Hashes returns a hash for each range of consecutive messages that the recording has within r.
// It calls read, unless that is nil, with the number of messages of each block.
func Hashes(ctx context.Context, v *store.View, r moldcast.Range, read func(messages uint64)) (hashes []RangeHash, err error) {
	var framed []byte
	for {
		h := sha256.New()
		hashed, err := eachConsecutive(ctx, v, r, func(block []moldcast.Piece) error {
			if read != nil {
				read(rangeOf(block).Len())
			}
			framed = appendFramed(framed[:0], block)
			_, err := h.Write(framed)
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

// DigestOf hashes the first consecutive messages that the recording has within r, up to the next hole. The range of the result
// is empty if it has none.
func DigestOf(ctx context.Context, v *store.View, r moldcast.Range) (Digest, error) {
	return Copy(ctx, v, r, Copies{io.Discard, io.Discard})
}

// Copy is DigestOf, and also writes what it hashes.
func Copy(ctx context.Context, v *store.View, r moldcast.Range, to Copies) (d Digest, err error) {
	messageHash, timeHash := sha256.New(), sha256.New()
	messages := io.MultiWriter(messageHash, to.Messages)
	times := io.MultiWriter(timeHash, to.Times)
	var buf []byte
	d.Range, err = eachConsecutive(ctx, v, r, func(block []moldcast.Piece) error {
		buf = appendFramed(buf[:0], block)
		if _, err := messages.Write(buf); err != nil {
			return err
		}
		buf = appendTimes(buf[:0], block)
		_, err := times.Write(buf)
		return err
	})
	d.Hash = [sha256.Size]byte(messageHash.Sum(nil))
	d.Times = [sha256.Size]byte(timeHash.Sum(nil))
	return d, err
}

// appendFramed joins the messages of a block, because a hash is slow for short writes.
func appendFramed(b []byte, block []moldcast.Piece) []byte {
	for i := range block {
		b = append(b, block[i].Msgs.Framed()...)
	}
	return b
}

// appendTimes appends one line for each message, with the arrival time of its packet.
func appendTimes(b []byte, block []moldcast.Piece) []byte {
	for i := range block {
		start := len(b)
		b = append(strconv.AppendInt(b, int64(block[i].Arrival), 10), '\n')
		line := b[start:]
		for range block[i].Msgs.Len() - 1 {
			b = append(b, line...)
		}
	}
	return b
}

func rangeOf(block []moldcast.Piece) moldcast.Range {
	return moldcast.Range{First: block[0].First, Next: block[len(block)-1].Range().Next}
}

// eachConsecutive visits the packets of the first consecutive messages that the recording has within r, a block of
// packets at a time. It returns the range of those messages.
func eachConsecutive(ctx context.Context, v *store.View, r moldcast.Range, visit func([]moldcast.Piece) error) (seen moldcast.Range, _ error) {
	for block, err := range v.Scan(r.First).HeldBelow(ctx, r.Next) {
		if err != nil {
			return seen, err
		}
		if followsGap := !seen.Empty() && block[0].First != seen.Next; followsGap {
			break
		}
		if err := visit(block); err != nil {
			return seen, err
		}
		seen = seen.Span(rangeOf(block))
	}
	return seen, nil
}
