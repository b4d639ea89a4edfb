package compare

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/record"
)

// RangeHash is the SHA-256 of consecutive messages.
type RangeHash struct {
	Range moldcast.Range
	Hash  [sha256.Size]byte
}

// Hashes returns a SHA-256 for each range that is held within r. It covers the
// sequence (64 bits), length (16 bits) and payload of each message, big-endian.
// So it is equal for any two archives with the same messages.
func Hashes(ctx context.Context, v *store.View, r moldcast.Range) (hashes []RangeHash, err error) {
	h := sha256.New()
	var hashed moldcast.Range
	var buf []byte
	for c := v.Cursor(r.First); ; {
		p, err := c.NextHeld()
		if err = cmp.Or(ctx.Err(), err); err != nil && err != io.EOF {
			return nil, err
		}
		done := err == io.EOF || p.First >= r.Next
		if done || p.First != hashed.Next {
			if !hashed.Empty() {
				hashes = append(hashes, RangeHash{hashed, [sha256.Size]byte(h.Sum(nil))})
			}
			if done {
				return hashes, nil
			}
			h.Reset()
			hashed = moldcast.Range{First: p.First, Next: p.First}
		}
		buf = buf[:0]
		for msgs := record.Clip(p, r).Msgs; msgs.Len() > 0; hashed.Next++ {
			buf = moldcast.AppendMessage(binary.BigEndian.AppendUint64(buf, uint64(hashed.Next)), msgs.Next())
		}
		h.Write(buf)
	}
}
