package capfile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"

	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // fixes the seed
)

func readMessages(r *BinaryReader) (msgs [][]byte, err error) {
	for {
		m, err := r.Next()
		if err != nil {
			return msgs, err
		}
		msgs = append(msgs, bytes.Clone(m))
	}
}

func TestBinaryReaderStopsAtTheEndOrAFault(t *testing.T) {
	long := append([]byte{0xFF, 0xFF}, make([]byte, maxBinaryMessage)...)
	for _, c := range []struct {
		name string
		in   []byte
		msgs int
		pos  int64
		err  error // nil: io.EOF
	}{
		{"nothing", nil, 0, 0, nil},
		{"end only", []byte{0, 0}, 0, 0, nil},
		{"two messages", []byte{0, 1, 'a', 0, 2, 'b', 'c'}, 2, 7, nil},
		{"with an end", []byte{0, 1, 'a', 0, 0}, 1, 3, nil},
		{"bytes after the end", []byte{0, 1, 'a', 0, 0, 9, 9}, 1, 3, errEarlyEnd},
		{"cut length", []byte{0, 1, 'a', 0}, 1, 3, errCutMessage},
		{"cut message", []byte{0, 1, 'a', 0, 4, 'b', 'c'}, 1, 3, errCutMessage},
		{"cut before its first byte", []byte{0, 1}, 0, 0, errCutMessage},
		{"longest", long, 1, 65537, nil},
		{"longest, cut", long[:65536], 0, 0, errCutMessage},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, in := range []io.Reader{bytes.NewReader(c.in), iotest.OneByteReader(bytes.NewReader(c.in)), iotest.DataErrReader(bytes.NewReader(c.in))} {
				r := NewBinaryReader(in)
				msgs, err := readMessages(r)
				if len(msgs) != c.msgs || r.Pos() != c.pos || !errors.Is(err, cmp.Or(c.err, io.EOF)) {
					t.Errorf("%d messages, at byte %d, %v; want %d, %d, %v", len(msgs), r.Pos(), err, c.msgs, c.pos, c.err)
				}
			}
		})
	}
	broken := errors.New("broken")
	r := NewBinaryReader(io.MultiReader(bytes.NewReader([]byte{0, 1, 'a', 0}), iotest.ErrReader(broken)))
	if _, err := readMessages(r); !errors.Is(err, broken) || r.Pos() != 3 {
		t.Errorf("broken reader: %v at byte %d", err, r.Pos())
	}
}

func TestBinaryReaderReturnsEveryMessage(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		msgs := rapid.SliceOf(rapid.SliceOfN(rapid.Byte(), 1, 300)).Draw(rt, "msgs")
		var b bytes.Buffer
		for _, m := range msgs {
			b.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(m))), m...))
		}
		got, err := readMessages(NewBinaryReader(iotest.HalfReader(&b)))
		if err != io.EOF || len(got) != len(msgs) {
			rt.Fatalf("%d of %d messages: %v", len(got), len(msgs), err)
		}
		for i := range msgs {
			if !bytes.Equal(got[i], msgs[i]) {
				rt.Fatalf("message %d differs", i)
			}
		}
	})
}

func FuzzBinaryReader(f *testing.F) {
	f.Add([]byte{0, 1, 'a', 0, 0})
	f.Add([]byte{0, 4, 'a'})
	f.Fuzz(func(t *testing.T, in []byte) {
		r := NewBinaryReader(bytes.NewReader(in))
		msgs, err := readMessages(r)
		n := 0
		var again []byte
		for _, m := range msgs {
			n += 2 + len(m)
			again = append(binary.BigEndian.AppendUint16(again, uint16(len(m))), m...)
		}
		if !bytes.HasPrefix(in, again) {
			t.Fatalf("read %x from the input %x", again, in)
		}
		if err != io.EOF && err != errCutMessage && !errors.Is(err, errEarlyEnd) {
			t.Fatalf("%v at byte %d", err, n)
		}
		if int64(n) != r.Pos() || n > len(in) {
			t.Fatalf("%d bytes of messages, position %d of %d", n, r.Pos(), len(in))
		}
		if err == io.EOF && string(in[n:]) != "\x00\x00" && n != len(in) {
			t.Fatalf("ends at %d of %d", n, len(in))
		}
	})
}

func TestBinaryMessagesDoNotAllocate(t *testing.T) {
	in := bytes.Repeat([]byte{0, 3, 1, 2, 3}, 5000)
	r := NewBinaryReader(bytes.NewReader(in))
	if n := testing.AllocsPerRun(4000, func() {
		if _, err := r.Next(); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("%v allocations per message", n)
	}
}
