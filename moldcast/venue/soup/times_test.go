package soup

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
)

func TestRequestForTimesIsDebugTextBeforeTheLogin(t *testing.T) {
	for _, login := range []Login{{Session: Blank, Seq: 7}, packetLogin} {
		plain := NewClient(0, login).Output(0)
		login.Times = true
		login.Channel = "itch"
		sent := NewClient(0, login).Output(0)
		got, _, err := ReadFrame(bytes.NewReader(sent), false)
		if !bytes.Equal(sent, append(frames("+moldtape times itch"), plain...)) || err != nil || *got != login {
			t.Errorf("%q is read as %+v: %v", sent, got, err)
		}
	}
}

// piecesOf returns the first number, the count and the time of each packet that a client reports.
func piecesOf(c *Client, stream []byte) (text string, err error) {
	for err == nil && len(stream) > 0 {
		var n int
		var events []Event
		n, events, err = c.Receive(stream)
		stream = stream[n:]
		for _, e := range events {
			for e.Msgs.Len() > 0 {
				p := e.NextPacket()
				text += fmt.Sprintln(p.First, p.Msgs.Len(), p.Time)
			}
		}
	}
	return text, err
}

func TestClientReportsEachPacketWithItsTime(t *testing.T) {
	if got := AppendTime(nil, 1234, 2); !bytes.Equal(got, frames("+arrived 1234 2")) {
		t.Errorf("%q", got)
	}
	plain := frames(acceptedAt(7), "+arrived 1234 2", "Sa", "Sb", "H", "+arrived 0 1", "Sc")
	packets := frames(acceptedAt(7), "+arrived 1234 2", "UP\x00\x02", "Sa", "Sb", "+arrived 0 1", "UP\x00\x01", "Sc")
	for login, stream := range map[Login][]byte{{Session: Blank, Seq: 7}: plain, packetLogin: packets} {
		login.Times = true
		for cut := range stream {
			c := NewClient(0, login)
			first, firstErr := piecesOf(c, stream[:cut])
			rest, restErr := piecesOf(c, stream[cut:])
			if err := errors.Join(firstErr, restErr); err != nil || first+rest != "7 2 1234\n9 1 0\n" {
				t.Fatalf("cut at %d:\n%s%s%v", cut, first, rest, err)
			}
		}
	}
}

func TestClientRefusesInvalidTimes(t *testing.T) {
	long := "S" + string(make([]byte, MaxMessage))
	for _, texts := range [][]string{
		{"+arrived "}, {"+arrived x 1"}, {"+arrived 1 0"}, {"+arrived 1 65536"},
		{"+arrived 1 2", "Sa", "+arrived 2 1"}, {"+arrived 1 9", long, long, long},
	} {
		c := NewClient(0, Login{Session: Blank, Seq: 7, Times: true})
		if _, err := piecesOf(c, frames(append([]string{acceptedAt(7)}, texts...)...)); !errors.Is(err, ErrPacket) {
			t.Errorf("%.40q: %v", texts, err)
		}
	}
}
