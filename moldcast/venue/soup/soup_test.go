package soup

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
)

// The client also buffers at most one frame.
func TestAnyChunkingGivesTheSameEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		stream := appendFrame(nil, typeAccepted, "DAY1      "+fmt.Sprintf("%20d", rapid.Uint64Range(1, 100).Draw(t, "first")))
		for range rapid.IntRange(0, 30).Draw(t, "frames") {
			switch rapid.IntRange(0, 9).Draw(t, "kind") {
			case 0:
				stream = appendFrame(stream, typeBeat, "")
			case 1:
				stream = appendFrame(stream, typeDebug, rapid.StringMatching(`(hole |gap )?[0-9.]{0,8}`).Draw(t, "text"))
			case 2:
				if rapid.Bool().Draw(t, "empty") {
					stream = append(stream, 0, 0, 'S')
				}
				stream = append(stream, rapid.SliceOfN(rapid.Byte(), 1, 4).Draw(t, "noise")...)
			case 3:
				stream = appendFrame(stream, typeSequenced, strings.Repeat("x", rapid.SampledFrom([]int{1000, 65534}).Draw(t, "long")))
			default:
				stream = appendFrame(stream, typeSequenced, rapid.StringN(0, 8, 20).Draw(t, "message"))
			}
		}
		if rapid.Bool().Draw(t, "end") {
			stream = appendFrame(stream, typeEnd, "")
		}
		var whole strings.Builder
		wantErr := drive(&whole, NewClient(0, Login{Session: Blank}), stream)
		var cut strings.Builder
		var err error
		c := NewClient(0, Login{Session: Blank})
		for rest := stream; len(rest) > 0 && err == nil; {
			k := min(len(rest), rapid.SampledFrom([]int{1, 2, 3, 7, 100, 70000}).Draw(t, "chunk"))
			err = drive(&cut, c, rest[:k])
			rest = rest[k:]
			if cap(c.partial) > 2*(HeaderSize+MaxMessage) {
				t.Fatalf("keeps %d bytes", cap(c.partial))
			}
		}
		if whole.String() != cut.String() || (err == nil) != (wantErr == nil) {
			t.Fatalf("whole:\n%s\ncut:\n%s", whole.String(), cut.String())
		}
	})
}

func TestClientReceivesWhatTheServerSends(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := Login{
			User: rapid.StringMatching(`[a-z]{0,6}`).Draw(t, "user"), Password: rapid.StringMatching(`[a-z]{0,10}`).Draw(t, "password"),
			Seq: moldcast.Seq(rapid.Uint64().Draw(t, "seq")),
		}
		copy(l.Session[:], rapid.SliceOfN(rapid.Byte(), 10, 10).Draw(t, "session"))
		l.Session = padRight(l.Session)
		c := NewClient(0, l)
		login := c.Output(0)
		if want := 49; len(login) != want {
			t.Fatalf("a login of %d bytes, want %d", len(login), want)
		}
		got, _, err := ReadFrame(bytes.NewReader(login), false)
		if err != nil || got == nil || *got != l {
			t.Fatalf("%+v, want %+v (%v)", got, l, err)
		}
		first := max(1, l.Seq)
		session := l.Session
		if session == Blank {
			session = moldcast.Session([]byte("CURRENT   "))
		}
		stream := AppendAccepted(nil, session, first)
		want := rapid.SliceOfN(rapid.StringN(0, 10, 20), 0, 20).Draw(t, "messages")
		if uint64(len(want)) > ^uint64(0)-uint64(first) {
			want = nil
		}
		var framed []byte
		for _, m := range want {
			framed = moldcast.AppendMessage(framed, []byte(m))
		}
		stream, sent := AppendData(stream, moldcast.MessagesOf(framed, len(want)))
		stream = AppendEnd(stream)
		var out strings.Builder
		fmt.Fprintf(&out, "accepted %v at %d\n", session, first)
		for i, m := range want {
			fmt.Fprintf(&out, "%d %q\n", first+moldcast.Seq(i), m)
		}
		fmt.Fprintf(&out, "end at %d\n", first+moldcast.Seq(len(want)))
		var have strings.Builder
		if err := drive(&have, c, stream); err != nil || have.String() != out.String() || c.Next() != first+moldcast.Seq(sent) {
			t.Fatalf("got\n%swant\n%s%v", have.String(), out.String(), err)
		}
	})
}

func TestDataEndsBeforeAMessageThatIsTooLong(t *testing.T) {
	framed := moldcast.AppendMessage(nil, []byte("short"))
	framed = moldcast.AppendMessage(framed, make([]byte, MaxMessage+1))
	if b, n := AppendData(nil, moldcast.MessagesOf(framed, 2)); n != 1 || len(b) != HeaderSize+5 {
		t.Errorf("%d messages, %d bytes", n, len(b))
	}
}

func TestDataFramesDoNotAllocate(t *testing.T) {
	framed := []byte{}
	for range 1000 {
		framed = moldcast.AppendMessage(framed, []byte("forty bytes of a message, more or less.."))
	}
	msgs := moldcast.MessagesOf(framed, 1000)
	c := NewClient(0, Login{Session: Blank})
	if _, _, err := c.Receive(appendFrame(nil, typeAccepted, "DAY1      "+fmt.Sprintf("%20d", 1))); err != nil {
		t.Fatal(err)
	}
	var wire []byte
	if n := testing.AllocsPerRun(10, func() {
		wire, _ = AppendData(wire[:0], msgs)
		for b := wire; len(b) > 0; {
			k := min(len(b), 4099)
			n, _, err := c.Receive(b[:k])
			if err != nil {
				t.Fatal(err)
			}
			b = b[n:]
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func FuzzClient(f *testing.F) {
	accepted := appendFrame(nil, typeAccepted, "DAY1      "+fmt.Sprintf("%20d", 7))
	accepted = accepted[:len(accepted):len(accepted)] // each seed has bytes of its own
	f.Add(accepted)
	f.Add(appendFrame(accepted, typeSequenced, "abc"))
	f.Add(appendFrame(accepted, typeDebug, "hole 7..9"))
	f.Add(appendFrame(accepted, typeEnd, ""))
	f.Add(appendFrame(nil, typeRejected, "S"))
	f.Add([]byte{0, 0, 'S', 0xFF, 0xFF, 'S'})
	f.Add(append(accepted, 0, 0, 'S'))
	f.Add(frames(acceptedAt(7), "UP\x00\x02"+strings.Repeat("h", moldcast.EncodedHeaderSize), "Sa", "Sb", "UP\x00\x01", "Sc"))
	check := func(t *testing.T, login Login, b []byte) {
		var whole strings.Builder
		err := drive(&whole, NewClient(0, login), b)
		if strings.Contains(whole.String(), "untyped") {
			t.Error(whole.String())
		}
		for first := range 5 { // The first chunk has this size, and the others have two bytes.
			var cut strings.Builder
			c := NewClient(0, login)
			k := min(first, len(b))
			errCut := drive(&cut, c, b[:k])
			for i := k; i < len(b) && errCut == nil; i += 2 {
				errCut = drive(&cut, c, b[i:min(len(b), i+2)])
			}
			if whole.String() != cut.String() || (err == nil) != (errCut == nil) {
				t.Errorf("whole:\n%s\ncut after %d:\n%s", whole.String(), first, cut.String())
			}
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		check(t, Login{Session: Blank, Seq: 7}, b)
		check(t, packetLogin, b)
	})
}

func FuzzServer(f *testing.F) {
	f.Add(appendLogin(nil, packetLogin))
	f.Add(appendLogin(nil, Login{Session: Blank, Seq: 1}))
	f.Add(frames(fmt.Sprintf("L%46d%5d", 1, 5000)))
	f.Add(appendFrame(appendFrame(appendLogin(nil, Login{}), typeClientBeat, ""), typeLogout, ""))
	f.Add(appendFrame(nil, typeUnsequenced, strings.Repeat("x", 300)))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, loggedIn := range []bool{false, true} {
			whole, cut := readFrames(bytes.NewReader(b), loggedIn), readFrames(iotest.OneByteReader(bytes.NewReader(b)), loggedIn)
			if whole != cut {
				t.Errorf("whole: %s; byte by byte: %s", whole, cut)
			}
		}
	})
}

// BenchmarkData frames messages for a stream, and parses them again.
func BenchmarkData(b *testing.B) {
	for _, size := range []int{40, 400} {
		var framed []byte
		for range 1000 {
			framed = moldcast.AppendMessage(framed, make([]byte, size))
		}
		msgs := moldcast.MessagesOf(framed, 1000)
		wire, _ := AppendData(nil, msgs)
		b.Run(fmt.Sprintf("append/msg=%d", size), func(b *testing.B) {
			b.SetBytes(int64(len(framed)))
			b.ReportAllocs()
			for b.Loop() {
				wire, _ = AppendData(wire[:0], msgs)
			}
		})
		b.Run(fmt.Sprintf("receive/msg=%d", size), func(b *testing.B) {
			c := NewClient(0, Login{Session: Blank})
			if _, _, err := c.Receive(appendFrame(nil, typeAccepted, "DAY1      "+fmt.Sprintf("%20d", 1))); err != nil {
				b.Fatal(err)
			}
			b.SetBytes(int64(len(framed)))
			b.ReportAllocs()
			for b.Loop() {
				for rest := wire; len(rest) > 0; {
					n, _, err := c.Receive(rest)
					if err != nil {
						b.Fatal(err)
					}
					rest = rest[n:]
				}
			}
		})
	}
}

// readFrames describes the frames of a client up to the first error.
func readFrames(r io.Reader, loggedIn bool) (text string) {
	for {
		switch l, logout, err := ReadFrame(r, loggedIn); {
		case err != nil:
			return text + strings.TrimPrefix(err.Error(), ErrProtocol.Error()+": ")
		case logout:
			text += "logout, "
		case l != nil:
			loggedIn = true
			text += fmt.Sprintf("%s %s %v %d %v, ", l.User, l.Password, l.Session, l.Seq, l.Silence())
		}
	}
}

func TestServerAcceptsOnlyValidFrames(t *testing.T) {
	login := func(numbers string) string {
		return string(appendFrame(nil, 'L', "me    secret    DAY1      "+numbers))
	}
	seven := fmt.Sprintf("%20d", 7)
	long := string(appendFrame(nil, 'U', strings.Repeat("x", 60_000)))
	for in, want := range map[string]string{
		"\x00\x01R\x00\x02+x" + login(seven): "me secret DAY1 7 15s, EOF",
		login(fmt.Sprintf("%-20d", 7)):       "me secret DAY1 7 15s, EOF",
		login(strings.Repeat(" ", 25)):       "me secret DAY1 0 15s, EOF",
		login(seven + " 5000"):               "me secret DAY1 7 5s, EOF",
		login(seven + "00001"):               "me secret DAY1 7 2s, EOF",
		login(seven) + long + "\x00\x01O":    "me secret DAY1 7 15s, logout, EOF",
		login(seven) + login(seven):          "me secret DAY1 7 15s, unexpected frame type: 'L' of length 47",
		login(seven[1:]):                     "wrong frame size",
		login(seven + " 50000"):              "wrong frame size",
		login(fmt.Sprintf("%20d", -1)):       "invalid number",
		"\x00\x00":                           "frame without a type",
		"\x00\x02Ux":                         "unexpected frame type: 'U' of length 2",
		"\x00\x02Rx":                         "unexpected frame type: 'R' of length 2",
	} {
		if got := readFrames(strings.NewReader(in), false); got != want {
			t.Errorf("%.70q: %s, want %s", in, got, want)
		}
	}
}

// Both ends send names padded on the left, and accept either padding.
func TestSessionsMayBePaddedOnEitherSide(t *testing.T) {
	for left, right := range map[string]string{"      DAY1": "DAY1      ", "       A B": "A B       ", "0123456789": "0123456789", " BOTH     ": " BOTH     "} {
		for _, ours := range []string{left, right} {
			session := moldcast.Session([]byte(ours))
			login, accepted := NewClient(0, Login{Session: session}).Output(0), AppendAccepted(nil, session, 1)
			if string(login[19:29]) != left || string(accepted[3:13]) != left {
				t.Errorf("%q is sent as %q and %q", ours, login, accepted)
			}
			for _, theirs := range []string{left, right} {
				copy(login[19:], theirs)
				if l, _, err := ReadFrame(bytes.NewReader(login), false); err != nil || string(l.Session[:]) != right {
					t.Errorf("the server reads %q as %+v: %v", theirs, l, err)
				}
				copy(accepted[3:], theirs)
				for requested, want := range map[moldcast.Session]string{session: ours, Blank: right} {
					_, events, err := NewClient(0, Login{Session: requested}).Receive(accepted)
					if err != nil || string(events[0].Session[:]) != want {
						t.Errorf("a client of %v reads %q as %+v: %v", requested, theirs, events, err)
					}
				}
			}
		}
	}
}

func TestEveryFieldMayHaveAnyPadding(t *testing.T) {
	day := moldcast.Session([]byte("DAY       "))
	rapid.Check(t, func(t *rapid.T) {
		pad := func(text string, size int) string {
			padding := string(rapid.SliceOfN(rapid.SampledFrom([]byte{' ', 0}), size-len(text), size-len(text)).Draw(t, "padding"))
			left := rapid.IntRange(0, len(padding)).Draw(t, "left")
			return padding[:left] + text + padding[left:]
		}
		login := appendFrame(nil, typeLogin, pad("me", 6)+pad("a b", 10)+pad("DAY", 10)+pad("70", 20)+pad("1000", 5))
		l, _, err := ReadFrame(bytes.NewReader(login), false)
		if err != nil || l.User != "me" || l.Password != "a b" || !slices.Contains(Spellings(l.Session), day) || l.Seq != 70 || l.Timeout != 1000 {
			t.Fatalf("%q gives %+v and %v", login, l, err)
		}
		accepted := appendFrame(nil, typeAccepted, pad("DAY", 10)+pad("70", 20))
		_, events, err := NewClient(0, Login{Session: day}).Receive(accepted)
		if err != nil || events[0].Session != day || events[0].First != 70 {
			t.Fatalf("%q gives %+v and %v", accepted, events, err)
		}
	})
}
