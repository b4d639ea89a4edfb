package soup

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
)

var packetLogin = Login{Session: Blank, Seq: 7, Take: Take{Channel: "bzx.3", Feed: moldcast.Feed{Name: "cboe-pitch", Unit: 3}, From: 1, To: 2}}

func frames(texts ...string) (b []byte) {
	for _, text := range texts {
		b = appendFrame(b, text[0], text[1:])
	}
	return b
}

func acceptedAt(first uint64) string { return fmt.Sprintf("ADAY1      %20d", first) }

func TestRequestForPacketsPrecedesTheLogin(t *testing.T) {
	const take = `+moldtape packets {"channel":"bzx.3","feed":{"name":"cboe-pitch","unit":3},"from":1,"to":2}`
	login, sent := fmt.Sprintf("L%46d", 7), NewClient(0, packetLogin).Output(0)
	if got, _, err := ReadFrame(bytes.NewReader(sent), false); !bytes.Equal(sent, frames(take, login)) || err != nil || *got != packetLogin {
		t.Errorf("%q is read as %+v: %v", sent, got, err)
	}
	for _, hostile := range [][]byte{
		frames(take, take, login), frames(take, "R", login), frames(take+strings.Repeat(" ", 2000), login),
		frames("+"+takePrefix, login), frames("+"+takePrefix+"{}", login), frames(strings.Replace(take, ":1,", ":-1,", 1), login),
	} {
		if _, _, err := ReadFrame(bytes.NewReader(hostile), false); !errors.Is(err, ErrProtocol) {
			t.Errorf("%.120q: %v", hostile, err)
		}
	}
}

func TestClientReportsOnlyWholePackets(t *testing.T) {
	header := moldcast.Header{Sent: 1, Offset: 2, Flags: 4}
	stream, _ := AppendPacket(frames(acceptedAt(7)), moldcast.MessagesOf([]byte("\x00\x01a\x00\x01b"), 2), header)
	stream = append(stream, frames("H", "UP\x00\x01", "Sc", "UP\x00\x02", "Sd")...)
	const want = "accepted DAY1 at 7\n7 \"a\"\n8 \"b\"\npacket {1 2 4}\nalive\n9 \"c\"\npacket {0 0 0}\n"
	for cut := range stream {
		var out strings.Builder
		c := NewClient(0, packetLogin)
		if err := errors.Join(drive(&out, c, stream[:cut]), drive(&out, c, stream[cut:])); err != nil || out.String() != want {
			t.Fatalf("cut at %d:\n%s%v", cut, &out, err)
		}
	}
}

func TestClientRefusesInvalidPackets(t *testing.T) {
	accepted, long := acceptedAt(7), "S"+strings.Repeat("x", MaxMessage)
	for name, stream := range map[string][]byte{
		"before the answer": frames("UP\x00\x01"),
		"no announcement":   frames(accepted, "Sa"),
		"no messages":       frames(accepted, "UP\x00\x00"),
		"short":             frames(accepted, "UP\x00"),
		"part of a header":  frames(accepted, "UP\x00\x01xx"),
		"another kind":      frames(accepted, "UQ\x00\x01"),
		"nested":            frames(accepted, "UP\x00\x02", "Sa", "UP\x00\x01"),
		"end within":        frames(accepted, "UP\x00\x02", "Sa", "Z"),
		"too long":          frames(accepted, "UP\x00\x09", long, long, long),
		"beyond 64 bits":    frames(acceptedAt(math.MaxUint64-1), "UP\x00\x02", "Sa", "Sb"),
	} {
		var out strings.Builder
		if err := drive(&out, NewClient(0, packetLogin), stream); !errors.Is(err, ErrProtocol) || strings.Contains(out.String(), "\n7 ") {
			t.Errorf("%s: %.200s", name, &out)
		}
	}
}
