// Package recovery reads and writes the messages of the venues' gap recovery and snapshots.
// It has Cboe's Gap Request Proxy, NYSE's request server, CME's TCP replay and IEX's gap fill.
// It also writes a book.Image as the snapshot of Nasdaq, Cboe or NYSE, and CME's loops.
// Clients and servers share it. Package feed reads and writes the resent packets.
//
// The Split functions cut a TCP stream into frames, for a bufio.Scanner. Its buffer
// must hold MaxFrame bytes. Each Append method writes a whole frame. Sequence numbers are
// those on the wire, which may wrap at 32 bits: see feed.OnWire. All integers are little-endian, except Nasdaq's.
package recovery

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// The names of the feeds that have a protocol here.
const (
	Cboe = feed.CboeName
	NYSE = feed.NYSEName
	CME  = feed.CMEName
	IEX  = feed.IEXName
)

// MaxFrame is the size of the longest frame of any protocol.
const MaxFrame = 1<<16 + iexSegmentHeader

// ErrMalformed is wrapped by the errors about received bytes.
var ErrMalformed = errors.New("malformed message")

// Limits are what a venue publishes about its service. The value 0 means no limit.
type Limits struct {
	MaxMessages uint64        // in one request; IEX has no limit on TCP
	Window      uint64        // how many of the newest messages can be requested
	MaxAge      time.Duration // of a message that can be requested

	// How many requests one login may make. The counts restart with each second, minute and day of the clock.
	PerSecond, PerMinute, PerDay int

	LoginsPerDay, RejectsPerDay int

	// NYSE also limits the requests for refreshes (snapshots), and for each type, those that name all symbols.
	RefreshesPerDay, AllSymbolsPerDay int
}

var published = map[string]Limits{
	Cboe: {MaxMessages: 100, Window: 1_000_000, PerSecond: 320, PerMinute: 1500, PerDay: 100_000},
	NYSE: {MaxMessages: 1000, PerDay: 10_000, LoginsPerDay: 100, RejectsPerDay: 100, RefreshesPerDay: 5000, AllSymbolsPerDay: 500},
	CME:  {MaxMessages: 2000, MaxAge: 24 * time.Hour},
	IEX:  {MaxMessages: 1000},
}

// Published returns the limits of a feed, and whether this package has its protocol.
func Published(feed string) (Limits, bool) {
	limits, ok := published[feed]
	return limits, ok
}

var le = binary.LittleEndian

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
}

// frame returns the results of a Split function for a frame of size bytes: the frame, or nothing while it is incomplete.
func frame(data []byte, size int, atEOF bool) (int, []byte, error) {
	switch {
	case len(data) >= size:
		return size, data[:size], nil
	case atEOF && len(data) > 0:
		return 0, nil, io.ErrUnexpectedEOF
	}
	return 0, nil, nil
}

// splitSized cuts a frame that begins with its size as a u16.
func splitSized(data []byte, header int, atEOF bool) (int, []byte, error) {
	if len(data) < 2 {
		return frame(data, 2, atEOF)
	}
	size := int(le.Uint16(data))
	if size < header {
		return 0, nil, malformed("a frame of %d bytes is shorter than its header", size)
	}
	return frame(data, size, atEOF)
}

// appendText pads or cuts text to a width.
func appendText(dst []byte, text string, width int, pad byte) []byte {
	dst = append(dst, text[:min(len(text), width)]...)
	for range width - len(text) {
		dst = append(dst, pad)
	}
	return dst
}

// unpadded removes spaces and zero bytes, because clients pad with either.
func unpadded(field []byte) string { return string(bytes.Trim(field, " \x00")) }

func statusText[S ~byte](status S, texts map[S]string) string {
	text, known := texts[status]
	if !known {
		text = "refused"
	}
	return fmt.Sprintf("%s (status %q)", text, byte(status))
}

// Message is a message of Cboe or NYSE. Use a type switch to read it.
type Message interface {
	// Append appends a frame that holds only this message.
	Append(dst []byte) []byte
}
