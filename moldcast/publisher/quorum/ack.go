package quorum

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Sizes of an acknowledgement, in bytes.
const (
	AckSize = 102
	ackBody = AckSize - ackTag // the signed fields
	ackTag  = 16               // the signature

	ackMagic   = 0x4D41 // "MA"
	ackVersion = 1
)

var be = binary.BigEndian

// AckKeepAlive is the interval of acknowledgements while nothing changes.
const AckKeepAlive = time.Second

// NodeID identifies an archive. It is random and stored in the archive.
type NodeID [16]byte

func (n NodeID) String() string { return hex.EncodeToString(n[:]) }

// MarshalText returns the same text as String.
func (n NodeID) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

// Ack reports to a publisher which messages of a session an archive has on disk.
// Each Ack holds the whole state, so losing one only causes a delay. Its format
// on the wire is big-endian:
//
//	 0  "MA", version 1, 0
//	 4  Session [10], Node [16]
//	30  Place, Epoch, Counter, Held.First, Held.Next, Checked, Check, each u64
//	86  the first 16 bytes of HMAC-SHA-256 over bytes 0 to 85
type Ack struct {
	Session moldcast.Session
	Node    NodeID
	Place   uint64         // a hash of machine and directory, or 0; it shows that a new archive has replaced another
	Epoch   uint64         // counts the starts of captures into the archive, from 1
	Counter uint64         // counts the acknowledgements of an epoch, from 1
	Held    moldcast.Range // synced and without a hole; may be empty
	Checked moldcast.Seq   // a message in Held, or 0
	Check   uint64         // the AckCheck of that message; it reveals an archive with other messages under this session's name
}

// Errors of AckCodec.Parse.
var (
	ErrAckSize    = errors.New("acknowledgement is not 102 bytes")
	ErrAckTag     = errors.New("acknowledgement is damaged, or was signed with another key")
	ErrAckVersion = errors.New("acknowledgement has an unknown version")
)

// AckCodec encodes and authenticates acknowledgements. With an empty key it only
// detects damage. It is not safe for concurrent use.
type AckCodec struct {
	mac hash.Hash
	sum []byte // scratch
}

// NewAckCodec returns a codec with a copy of key.
func NewAckCodec(key []byte) *AckCodec {
	return &AckCodec{mac: hmac.New(sha256.New, key), sum: make([]byte, 0, sha256.Size)}
}

// tag returns the HMAC of b, valid until the next call.
func (c *AckCodec) tag(b []byte) []byte {
	c.mac.Reset()
	c.mac.Write(b)
	c.sum = c.mac.Sum(c.sum[:0])
	return c.sum[:ackTag]
}

// Append appends the AckSize bytes that encode a.
func (c *AckCodec) Append(dst []byte, a Ack) []byte {
	at := len(dst)
	dst = be.AppendUint16(dst, ackMagic)
	dst = append(dst, ackVersion, 0)
	dst = append(dst, a.Session[:]...)
	dst = append(dst, a.Node[:]...)
	for _, v := range [...]uint64{a.Place, a.Epoch, a.Counter, uint64(a.Held.First), uint64(a.Held.Next), uint64(a.Checked), a.Check} {
		dst = be.AppendUint64(dst, v)
	}
	return append(dst, c.tag(dst[at:])...)
}

// Parse reads one datagram. Its errors are not wrapped.
func (c *AckCodec) Parse(b []byte) (Ack, error) {
	switch {
	case len(b) != AckSize:
		return Ack{}, ErrAckSize
	case !hmac.Equal(c.tag(b[:ackBody]), b[ackBody:]):
		return Ack{}, ErrAckTag
	case be.Uint16(b) != ackMagic || b[2] != ackVersion || b[3] != 0:
		return Ack{}, ErrAckVersion
	}
	u64 := func(at int) uint64 { return be.Uint64(b[at:]) }
	return Ack{
		Session: moldcast.Session(b[4:]),
		Node:    NodeID(b[14:]),
		Place:   u64(30),
		Epoch:   u64(38),
		Counter: u64(46),
		Held:    moldcast.Range{First: moldcast.Seq(u64(54)), Next: moldcast.Seq(u64(62))},
		Checked: moldcast.Seq(u64(70)),
		Check:   u64(78),
	}, nil
}

// AckCheck returns the first 8 bytes of SHA-256 over seq (u64) and data.
func AckCheck(seq moldcast.Seq, data []byte) uint64 {
	h := sha256.New()
	var b [sha256.Size]byte
	be.PutUint64(b[:], uint64(seq))
	h.Write(b[:8])
	h.Write(data)
	return be.Uint64(h.Sum(b[:0]))
}
