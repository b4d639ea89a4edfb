package soup

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has our extension for arrival times, which SoupBinTCP does not carry. A client requests them with a debug frame
// before its login. The server then sends the debug text "arrived NS COUNT" before the messages of each packet. Debug frames
// are used because other servers ignore them.

const (
	timesRequest = "moldtape times " // begins the debug text that requests arrival times
	maxChannel   = 64                // the most bytes of the channel's name, which may follow that request
	timePrefix   = "arrived "        // begins the debug text that announces the time of a packet
)

// readTimedLogin is the server's side. It reads the login that follows a request for times, and marks it with that request.
// The second result reports a logout instead.
func readTimedLogin(r io.Reader, channel string) (*Login, bool, error) {
	login, logout, err := readFrame(r, afterTimes)
	if login != nil {
		login.Times = true
		login.Channel = channel
	}
	return login, logout, err
}

// AppendTime announces that the next 1 to 65,535 messages have arrived in one packet at a time.
func AppendTime(dst []byte, at moldcast.Stamp, count int) []byte {
	start := len(dst)
	dst = appendFrame(dst, typeDebug, timePrefix)
	dst = strconv.AppendInt(dst, int64(at), 10)
	dst = append(dst, ' ')
	dst = strconv.AppendInt(dst, int64(count), 10)
	binary.BigEndian.PutUint16(dst[start:], uint16(len(dst)-start-2)) // The frame's length must include the numbers.
	return dst
}

// beginTimed is the client's side of AppendTime. It notes the time and the end of the packet whose first message is first.
// A batch collects the received messages, and passes on only whole packets. b.open tells it where the current packet ends.
func (b *batch) beginTimed(text []byte, first moldcast.Seq) error {
	timeText, countText, _ := bytes.Cut(text[len(timePrefix):], []byte(" "))
	at, timeErr := strconv.ParseInt(string(timeText), 10, 64)
	count, countErr := strconv.ParseUint(string(countText), 10, 16)
	if timeErr != nil || countErr != nil || count == 0 {
		return fmt.Errorf("%w: %.64q at %d", ErrPacket, text, first)
	}
	b.open = Packet{Next: first + moldcast.Seq(count), Time: moldcast.Stamp(at)}
	return nil
}
