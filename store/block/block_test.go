package block

import (
	"errors"
	"reflect"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/testenv"
	"pgregory.net/rapid"
)

func TestRoundTrip(t *testing.T) {
	var b Builder
	rapid.Check(t, func(t *rapid.T) {
		want := make([]moldcast.Piece, rapid.IntRange(1, 20).Draw(t, "packets"))
		next := moldcast.Seq(1)
		for i := range want {
			var framed []byte
			messages := rapid.SliceOfN(rapid.SliceOf(rapid.Byte()), 1, 5).Draw(t, "messages")
			for _, m := range messages {
				framed = moldcast.AppendMessage(framed, m)
			}
			want[i] = moldcast.Piece{
				First: next + moldcast.Seq(rapid.Uint64Max(1<<58).Draw(t, "gap")),
				Msgs:  moldcast.MessagesOf(framed, len(messages)),
				Time:  moldcast.Stamp(rapid.Int64().Draw(t, "time")),
				Heard: moldcast.Stamp(rapid.Int64().Draw(t, "arrival")),
				Line:  rapid.Byte().Draw(t, "line"),
				Flags: moldcast.PieceFlags(rapid.Byte().Draw(t, "flags")),
			}
			next = want[i].Range().Next
			b.Add(want[i])
		}
		if got, err := Decode(b.Finish(nil)); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v, %v; want %v", got, err, want)
		}
	})
}

// FuzzDecode tries the input as a block and as the content of its zstd frame.
func FuzzDecode(f *testing.F) {
	f.Add([]byte{1, 7, 1, 2, 0, 0, 0, 0, 1, 'x'})
	f.Add([]byte{200, 200, 200, 1})
	compressor := newCompressor()
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, input := range [][]byte{data, compressor.EncodeAll(data, []byte{formatRows})} {
			pieces, err := Decode(input)
			if err != nil && !errors.Is(err, ErrInvalid) {
				t.Fatalf("the error has no type: %v", err)
			}
			next := moldcast.Seq(1)
			for _, p := range pieces {
				if _, err := moldcast.ParseMessages(p.Msgs.Framed(), p.Msgs.Len()); err != nil || p.First < next || p.Range().Empty() {
					t.Fatalf("packet %v after %d: %v", p.Range(), next, err)
				}
				next = p.Range().Next
			}
		}
	})
}
