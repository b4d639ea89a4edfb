package soup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the constants, errors and fields that both ends of SoupBinTCP share, and the login. A frame is a big-endian
// u16 length, a type byte and a payload. Our extensions mostly travel in debug frames, which other peers ignore.

// The types of frames.
const (
	typeAccepted    = 'A'
	typeRejected    = 'J'
	typeSequenced   = 'S' // a message of the feed
	typeBeat        = 'H'
	typeEnd         = 'Z'
	typeDebug       = '+'
	typeLogin       = 'L'
	typeClientBeat  = 'R'
	typeLogout      = 'O'
	typeUnsequenced = 'U' // a part of a snapshot, or the announcement of a packet

	// The debug texts for missing ranges, with both ends included. A hole is lost for good, and a gap is still awaited.
	holeFormat = "hole %d..%d"
	gapFormat  = "gap %d..%d"

	// The debug texts for a range in which the server's recording may hide a restart of the sender.
	uncheckedFormat = "unchecked %d..%d"
	uncheckedNone   = "unchecked none"
)

// Sizes, in bytes.
const (
	HeaderSize = 3          // length and type
	MaxMessage = 0xFFFF - 1 // the longest payload

	loginSize    = 6 + 10 + 10 + 20 // user, password, session, sequence number
	timeoutSize  = 5                // follows those in version 4.1
	acceptedSize = 10 + 20          // session, sequence number
	maxDebug     = 1024
)

// The timers of the protocol.
const (
	Beat         = time.Second      // An idle client or server sends a heartbeat this often.
	Silence      = 15 * time.Second // A peer that sends nothing for this long has failed.
	LoginTimeout = 30 * time.Second // A server waits this long for the login.
)

// Faults of the peer. All wrap ErrProtocol.
var (
	ErrProtocol   = errors.New("SoupBinTCP: protocol error")
	ErrEmptyFrame = fmt.Errorf("%w: frame without a type", ErrProtocol)
	ErrType       = fmt.Errorf("%w: unexpected frame type", ErrProtocol)
	ErrFrameSize  = fmt.Errorf("%w: wrong frame size", ErrProtocol)
	ErrNumber     = fmt.Errorf("%w: invalid number", ErrProtocol)
	ErrSession    = fmt.Errorf("%w: wrong session", ErrProtocol)
	ErrSequence   = fmt.Errorf("%w: invalid sequence number", ErrProtocol)
	ErrSnapshot   = fmt.Errorf("%w: invalid snapshot", ErrProtocol)
	ErrPacket     = fmt.Errorf("%w: invalid packet", ErrProtocol)
)

// Code is the reason why a login was rejected.
type Code byte

// The codes of the protocol.
const (
	NotAuthorised       Code = 'A'
	SessionNotAvailable Code = 'S'
)

func (c Code) String() string {
	switch c {
	case NotAuthorised:
		return "not authorised"
	case SessionNotAvailable:
		return "session not available"
	}
	return fmt.Sprintf("code %q", byte(c))
}

// RejectedError reports that the server rejected the login.
type RejectedError struct{ Code Code }

func (e *RejectedError) Error() string { return "SoupBinTCP: login rejected: " + e.Code.String() }

// Blank is the name that selects the server's current session.
var Blank = moldcast.Session([]byte("          "))

// Login is the first frame of a client.
type Login struct {
	User     string           // at most 6 bytes
	Password string           // at most 10 bytes
	Session  moldcast.Session // or Blank
	Seq      moldcast.Seq     // the first requested message; 0 means the newest
	Timeout  int              // heartbeat timeout of a 4.1 login in ms, or 0; a Client sends none
	Take     Take             // unless it is zero, the client requests the original packets of the recording that Take describes
	Times    bool             // the client requests the arrival times
	Channel  string           // the client's name for the feed, at most 64 bytes; it is only sent with Times
	List     string           // unless it is empty, the client requests no messages, but the list of recordings that match this query
}

func appendLogin(dst []byte, l Login) []byte {
	if l.List != "" {
		dst = appendFrame(dst, typeDebug, listRequest+l.List)
	}
	if l.Times {
		dst = appendFrame(dst, typeDebug, timesRequest+l.Channel)
	}
	if l.WantsPackets() {
		dst = appendTake(dst, l.Take)
	}
	payload, session := bytes.Repeat([]byte{' '}, 6+10), PadLeft(l.Session)
	copy(payload, l.User)
	copy(payload[6:], l.Password)
	payload = fmt.Appendf(payload, "%s%20d", session[:], l.Seq)
	return appendFrame(dst, typeLogin, payload)
}

func appendFrame[P string | []byte](dst []byte, typ byte, payload P) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(1+len(payload)))
	return append(append(dst, typ), payload...)
}

// PadLeft moves the padding of a name to the left, where SoupBinTCP has it. A name that begins with a space stays unchanged,
// because the peer could not restore its padding.
func PadLeft(s moldcast.Session) moldcast.Session {
	if s[0] == ' ' {
		return s
	}
	padded, name := Blank, bytes.TrimRight(s[:], " ")
	copy(padded[len(s)-len(name):], name)
	return padded
}

// padRight is the inverse of PadLeft.
func padRight(s moldcast.Session) moldcast.Session {
	if s[len(s)-1] == ' ' {
		return s
	}
	padded := Blank
	copy(padded[:], bytes.TrimLeft(s[:], " "))
	return padded
}

// unpad removes spaces and zero bytes from both sides of a field.
func unpad(field []byte) []byte { return bytes.Trim(field, " \x00") }

// SameName reports whether two session names differ at most in their padding.
func SameName(a, b moldcast.Session) bool { return bytes.Equal(unpad(a[:]), unpad(b[:])) }

// Spellings returns the names that s may mean: itself, and the name padded with spaces or zero bytes, on the right or on the
// left. A recording keeps the exact bytes of its sender, who may pad in another way than a client.
func Spellings(s moldcast.Session) []moldcast.Session {
	names, name := []moldcast.Session{s}, unpad(s[:])
	for _, empty := range []moldcast.Session{Blank, {}} {
		for _, at := range []int{0, len(s) - len(name)} {
			padded := empty
			copy(padded[at:], name)
			names = append(names, padded)
		}
	}
	return append(names, PadLeft(s))
}

// parseNumber reads a padded number. A blank field is 0.
func parseNumber(field []byte) (uint64, error) {
	n, err := strconv.ParseUint("0"+string(unpad(field)), 10, 64)
	if err != nil {
		return 0, ErrNumber
	}
	return n, nil
}
