package soup

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has our extension for snapshots. A snapshot is an application's state after all messages below some sequence
// number, so a client that joins late need not read the session from its start. The client requests one through its user name.
// The server sends it in unsequenced (U) frames, between the acceptance of the login and the first message.

// User names that request a snapshot.
const (
	SnapshotUser    = "SNAP"                // for a client without a name
	SnapshotMark    = "+"                   // follows the client's own name
	MaxSnapshotName = 6 - len(SnapshotMark) // A login has 6 bytes for the user.
)

// SnapshotLogin returns the User that requests a snapshot. The name has 0 to
// MaxSnapshotName bytes.
func SnapshotLogin(name string) string {
	if name == "" {
		return SnapshotUser
	}
	return name + SnapshotMark
}

// WantsSnapshot reports whether the login requests a snapshot.
func (l *Login) WantsSnapshot() bool {
	hasMark := l.Name() != l.User
	return l.User == SnapshotUser || hasMark
}

// Name returns the User without SnapshotMark.
func (l *Login) Name() string {
	if name := strings.TrimSuffix(l.User, SnapshotMark); name != "" {
		return name
	}
	return l.User
}

// SnapshotKind says which fields of a SnapshotPacket are set.
type SnapshotKind byte

// The kinds of snapshot packets.
const (
	SnapshotNone  SnapshotKind = 'N' // The server has none.
	SnapshotBegin SnapshotKind = 'B' // Seq, Size, Sum
	SnapshotData  SnapshotKind = 'D' // At, Data
	SnapshotEnd   SnapshotKind = 'E' // Size
)

// SnapshotPacket is the payload of a server's U frame.
type SnapshotPacket struct {
	Kind SnapshotKind
	Seq  moldcast.Seq // the first message after the snapshot
	Size uint64       // of the whole snapshot, in bytes
	Sum  [32]byte     // its SHA-256
	At   uint64       // the offset of Data
	Data []byte       // 1 to MaxSnapshotData bytes
}

// MaxSnapshotData is the most bytes of a snapshot in one packet.
const MaxSnapshotData = MaxMessage - 1 - 8 // less the kind and the offset

const snapshotBeginSize = 1 + 8 + 8 + sha256.Size

// AppendSnapshot appends p as a frame. It cuts Data at MaxSnapshotData.
func AppendSnapshot(dst []byte, p SnapshotPacket) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, typeUnsequenced, byte(p.Kind)) // The length is filled in below.
	switch p.Kind {
	case SnapshotBegin:
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.Seq))
		dst = binary.BigEndian.AppendUint64(dst, p.Size)
		dst = append(dst, p.Sum[:]...)
	case SnapshotData:
		dst = binary.BigEndian.AppendUint64(dst, p.At)
		dst = append(dst, p.Data[:min(len(p.Data), MaxSnapshotData)]...)
	case SnapshotEnd:
		dst = binary.BigEndian.AppendUint64(dst, p.Size)
	}
	binary.BigEndian.PutUint16(dst[start:], uint16(len(dst)-start-2))
	return dst
}

// ParseSnapshot reads the payload of a server's U frame. Data aliases b. Errors
// wrap ErrSnapshot.
func ParseSnapshot(b []byte) (p SnapshotPacket, err error) {
	if len(b) > 0 {
		p.Kind = SnapshotKind(b[0])
	}
	u64 := binary.BigEndian.Uint64
	switch {
	case p.Kind == SnapshotNone && len(b) == 1: // It has no fields.
	case p.Kind == SnapshotBegin && len(b) == snapshotBeginSize:
		p.Seq = moldcast.Seq(u64(b[1:]))
		p.Size = u64(b[9:])
		p.Sum = [32]byte(b[17:])
	case p.Kind == SnapshotData && len(b) > 9:
		p.At, p.Data = u64(b[1:]), b[9:]
	case p.Kind == SnapshotEnd && len(b) == 9:
		p.Size = u64(b[1:])
	default:
		err = fmt.Errorf("%w: malformed packet %q of %d bytes", ErrSnapshot, p.Kind, len(b))
	}
	return p, err
}

// snapshotCheck compares a snapshot with its announcement.
type snapshotCheck struct {
	size, received uint64
	sum            [32]byte
	hash           hash.Hash
}

// snapshotPacket handles one U frame of a snapshot for a Client, the state machine of the receiving end. The frames must come in
// the order begin, data, end, and move c.state from beforeSnapshot through inSnapshot to streaming. c.next is the number of the
// first message that will follow.
//
// The offsets and the final size are not checked, because the hash reveals any missing or misplaced bytes.
func (c *Client) snapshotPacket(payload []byte) (Event, error) {
	p, err := ParseSnapshot(payload)
	switch s := &c.snapshot; {
	case err != nil:
		return Event{}, err
	case c.state == beforeSnapshot && p.Kind == SnapshotNone:
		c.state = streaming
		return Event{Kind: NoSnapshot}, nil
	case c.state == beforeSnapshot && p.Kind == SnapshotBegin:
		if p.Seq != c.next {
			return Event{}, fmt.Errorf("%w: it is at %d, but the messages begin at %d", ErrSnapshot, p.Seq, c.next)
		}
		c.state = inSnapshot
		*s = snapshotCheck{size: p.Size, sum: p.Sum, hash: sha256.New()}
		return Event{Kind: Snapshot, First: p.Seq, Size: p.Size, Sum: p.Sum}, nil
	case c.state == inSnapshot && p.Kind == SnapshotData:
		if uint64(len(p.Data)) > s.size-s.received {
			return Event{}, fmt.Errorf("%w: %d bytes at %d follow %d of %d", ErrSnapshot, len(p.Data), p.At, s.received, s.size)
		}
		s.received += uint64(len(p.Data))
		s.hash.Write(p.Data)
		return Event{Kind: SnapshotBytes, First: c.next, Bytes: p.Data}, nil
	case c.state == inSnapshot && p.Kind == SnapshotEnd:
		if [32]byte(s.hash.Sum(nil)) != s.sum {
			return Event{}, fmt.Errorf("%w: its SHA-256 differs from the announced one", ErrSnapshot)
		}
		c.state = streaming
		return Event{Kind: SnapshotDone, First: c.next}, nil
	}
	return Event{}, fmt.Errorf("%w: unexpected packet %q", ErrSnapshot, p.Kind)
}
