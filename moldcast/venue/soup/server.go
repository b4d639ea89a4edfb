package soup

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the server's end of SoupBinTCP: it reads the frames of a client, and encodes those of a server. A frame is a
// big-endian u16 length, a type byte and a payload.

// ReadFrame reads one frame of a client, which may have logged in already. It returns no login for a heartbeat or an ignored
// frame. The session of a login is returned with its padding on the right. The debug frames that request our extensions count
// as a part of the login that follows them. Errors come from r or wrap ErrProtocol.
func ReadFrame(r io.Reader, loggedIn bool) (login *Login, logout bool, err error) {
	if loggedIn {
		return readFrame(r, afterLogin)
	}
	return readFrame(r, beforeLogin)
}

// A serverState says which frames may come next. Our extensions put requests in debug frames before the login: first one
// for arrival times, then one for packets or for a list. Only the login may follow the second.
type serverState uint8

const (
	beforeLogin  serverState = iota
	afterTimes               // Arrival times were requested.
	afterRequest             // Packets or a list were requested.
	afterLogin
)

// readFrame reads one frame. After the request of an extension, it also reads the next frame, and adds the request to that
// login.
func readFrame(r io.Reader, state serverState) (login *Login, logout bool, err error) {
	var buf [1 + len(timesRequest) + maxChannel]byte // It holds the type and a whole request for times, or a login, which is shorter.
	if _, err := io.ReadFull(r, buf[:2]); err != nil {
		return nil, false, err
	}
	size := int(binary.BigEndian.Uint16(buf[:]))
	if size == 0 {
		return nil, false, ErrEmptyFrame
	}
	n, err := io.ReadFull(r, buf[:min(size, len(buf))])
	if err != nil {
		return nil, false, err
	}
	typ, text := buf[0], buf[1:n]
	loggedIn := state == afterLogin
	mayBeRequest := typ == typeDebug && !loggedIn
	mayRequestTimes := mayBeRequest && state == beforeLogin && size == n // The channel's name must fit into buf.
	switch {
	case state == afterRequest && typ != typeLogin:
		err = fmt.Errorf("%w: %q instead of the login", ErrType, typ)
	case mayBeRequest && bytes.HasPrefix(text, []byte(takePrefix)): // This requests the packets of one recording.
		login, err = readTake(r, text[len(takePrefix):], size-1-len(takePrefix))
	case mayBeRequest && bytes.HasPrefix(text, []byte(listRequest)):
		login, err = readListLogin(r, text[len(listRequest):], size-1-len(listRequest))
	case mayRequestTimes && bytes.HasPrefix(text, []byte(timesRequest)):
		return readTimedLogin(r, string(text[len(timesRequest):]))
	case typ == typeDebug, typ == typeUnsequenced && loggedIn: // These are ignored.
		_, err = io.CopyN(io.Discard, r, int64(size-n))
	case size == 1 && (typ == typeClientBeat || typ == typeLogout):
		logout = typ == typeLogout
	case typ != typeLogin || loggedIn:
		err = fmt.Errorf("%w: %q of length %d", ErrType, typ, size)
	case size != 1+loginSize && size != 1+loginSize+timeoutSize:
		err = ErrFrameSize
	default:
		login, err = parseLogin(buf[1:size])
	}
	return login, logout, err
}

// parseLogin reads the text fields of a login: a user of 6 bytes, a password of 10, a session of 10, the first wanted sequence
// number, and an optional timeout in milliseconds.
func parseLogin(b []byte) (*Login, error) {
	seq, seqErr := parseNumber(b[26:loginSize])
	timeout, timeoutErr := parseNumber(b[loginSize:])
	if err := cmp.Or(seqErr, timeoutErr); err != nil {
		return nil, err
	}
	return &Login{
		User: string(unpad(b[:6])), Password: string(unpad(b[6:16])),
		Session: padRight(moldcast.Session(b[16:26])), Seq: moldcast.Seq(seq), Timeout: int(timeout),
	}, nil
}

// Silence returns how long a server waits for the next frame of this client. The login may choose that, but not below two
// heartbeats.
func (l *Login) Silence() time.Duration {
	return max(2*Beat, cmp.Or(time.Duration(l.Timeout)*time.Millisecond, Silence))
}

// AppendAccepted appends the frame that accepts a login.
func AppendAccepted(dst []byte, session moldcast.Session, first moldcast.Seq) []byte {
	session = PadLeft(session)
	return appendFrame(dst, typeAccepted, fmt.Sprintf("%s%20d", session[:], first))
}

// AppendRejected appends the frame that rejects a login.
func AppendRejected(dst []byte, c Code) []byte {
	return appendFrame(dst, typeRejected, []byte{byte(c)})
}

// AppendData appends a frame for each message and returns their number. It
// stops before a message that is longer than MaxMessage.
func AppendData(dst []byte, msgs moldcast.Messages) (out []byte, n int) {
	for ; msgs.Len() > 0; n++ {
		m := msgs.Next()
		if len(m) > MaxMessage {
			break
		}
		dst = appendFrame(dst, typeSequenced, m)
	}
	return dst, n
}

// AppendMessage appends the frame of one message, which has at most MaxMessage bytes.
func AppendMessage(dst, message []byte) []byte { return appendFrame(dst, typeSequenced, message) }

// AppendHeartbeat appends a heartbeat of the server.
func AppendHeartbeat(dst []byte) []byte { return appendFrame(dst, typeBeat, "") }

// AppendEnd appends the End of Session.
func AppendEnd(dst []byte) []byte { return appendFrame(dst, typeEnd, "") }

// AppendUnchecked warns that the recorded sender may have restarted its numbering somewhere in r, so that messages from before
// and after the restart may be mixed. It replaces the previous warning, and an empty r withdraws it.
func AppendUnchecked(dst []byte, r moldcast.Range) []byte {
	if r.Empty() {
		return AppendDebug(dst, uncheckedNone)
	}
	return AppendDebug(dst, fmt.Sprintf(uncheckedFormat, r.First, r.Next-1))
}

// ParseUnchecked reads the text of AppendUnchecked.
func ParseUnchecked(text string) (r moldcast.Range, ok bool) {
	if text == uncheckedNone {
		return r, true
	}
	n, _ := fmt.Sscanf(text, uncheckedFormat, &r.First, &r.Next)
	r.Next++
	return r, n == 2
}

// AppendDebug appends the first 1,024 bytes of a text for people.
func AppendDebug(dst []byte, text string) []byte {
	return appendFrame(dst, typeDebug, text[:min(len(text), maxDebug)])
}

// AppendGap announces that the server waits for r, which begins at the next message.
func AppendGap(dst []byte, r moldcast.Range) []byte {
	return AppendDebug(dst, fmt.Sprintf(gapFormat, r.First, r.Next-1))
}

// AppendHole announces the loss of r, which begins at the next message.
func AppendHole(dst []byte, r moldcast.Range) []byte {
	return AppendDebug(dst, fmt.Sprintf(holeFormat, r.First, r.Next-1))
}
