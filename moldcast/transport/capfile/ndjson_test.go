package capfile

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // fixes the seed
)

func TestNDJSONHasTheDocumentedForm(t *testing.T) {
	got := string(appendNDJSON(nil, Message{Seq: 484311999, Time: 1473799831523595000, Arrival: 1473799831523595000, Data: []byte{0, 1, 2}}))
	want := `{"seq":484311999,"time":"2016-09-13T20:50:31.523595Z","flags":[],"data":"AAEC"}` + "\n"
	if got != want {
		t.Errorf("got  %swant %s", got, want)
	}
	got = string(appendNDJSON(nil, Message{Seq: 1, Time: 1, Arrival: 2, Line: 255, Flags: moldcast.Repaired, More: true}))
	want = `{"seq":1,"time":"1970-01-01T00:00:00.000000001Z","arrival":"1970-01-01T00:00:00.000000002Z","line":255,"flags":["repaired","more"],"data":""}` + "\n"
	if got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}

func TestNDJSONIsReadBackUnchanged(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		stamp := rapid.OneOf(rapid.Just(moldcast.Stamp(0)), rapid.Map(rapid.Int64Range(-9e18, 9e18), func(n int64) moldcast.Stamp { return moldcast.Stamp(n) }))
		want := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Message {
			m := Message{
				Seq:     moldcast.Seq(rapid.Uint64().Draw(t, "seq")),
				Time:    stamp.Draw(t, "time"),
				Arrival: stamp.Draw(t, "arrival"),
				Line:    rapid.Uint8().Draw(t, "line"),
				Flags:   moldcast.PieceFlags(rapid.Uint8Range(0, 1).Draw(t, "flags")),
				More:    rapid.Bool().Draw(t, "more"),
				Data:    rapid.SliceOf(rapid.Byte()).Draw(t, "data"),
			}
			if m.Data == nil {
				m.Data = []byte{}
			}
			return m
		}), 0, 20).Draw(t, "messages")
		var b []byte
		for _, m := range want {
			b = appendNDJSON(b, m)
		}
		r := NewNDJSONReader(bytes.NewReader(b))
		for _, w := range want {
			got, err := r.Next()
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(w, got); d != "" {
				t.Fatal(d)
			}
		}
		if _, err := r.Next(); err != io.EOF {
			t.Fatal(err)
		}
	})
}

func TestFaultsOfNDJSONNameTheirPosition(t *testing.T) {
	good := `{"seq":1,"time":null,"flags":[],"data":"AA=="}` + "\n"
	for _, c := range []struct {
		name, in string
		want     error
		pos      int64
	}{
		{"cut", good + `{"seq":2,"ti`, nil, 47},
		{"no data", good + "\n" + `{"seq":2}` + "\n", errNoData, 48},
		{"long", good + strings.Repeat("x", maxLine+1), errLineTooLong, 47},
		{"time zero", good + `{"seq":2,"time":"1970-01-01T01:00:00+01:00","data":""}` + "\n", ErrTimeZero, 47},
		{"time", good + `{"seq":2,"time":"0001-01-01T00:00:00Z","data":""}` + "\n", ErrTime, 47},
		{"flag", good + `{"seq":2,"flags":["new"],"data":""}` + "\n", nil, 47},
		{"text", good + "seq 2\n", nil, 47},
		{"arrival", good + `{"seq":2,"arrival":"now","data":""}` + "\n", nil, 47},
	} {
		r := NewNDJSONReader(strings.NewReader(c.in))
		if _, err := r.Next(); err != nil {
			t.Errorf("%s: first line: %v", c.name, err)
		}
		_, err := r.Next()
		pos, _ := r.Pos()
		if err == nil || err == io.EOF || pos != c.pos || c.want != nil && !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v at byte %d", c.name, err, c.want, c.pos)
		}
	}
	// Other programs may omit flags and the last newline, and reorder the fields.
	r := NewNDJSONReader(strings.NewReader(` {"data":"AQ==", "seq":5, "extra":1}`))
	if m, err := r.Next(); err != nil || m.Seq != 5 || len(m.Data) != 1 {
		t.Errorf("%+v, %v", m, err)
	}
}

func FuzzNDJSONReader(f *testing.F) {
	f.Add(appendNDJSON(nil, Message{Seq: 1, Time: 5, Arrival: 6, Line: 2, Flags: moldcast.Repaired, More: true, Data: []byte("x")}))
	f.Add([]byte("{}\n{\"seq\":-1}\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := NewNDJSONReader(bytes.NewReader(b))
		for {
			m, err := r.Next()
			if err != nil {
				if pos, _ := r.Pos(); err != io.EOF && (pos < 0 || pos >= int64(len(b))) {
					t.Fatalf("%v of %d bytes", err, len(b))
				}
				return
			}
			again, err := NewNDJSONReader(bytes.NewReader(appendNDJSON(nil, m))).Next()
			if err != nil || !cmp.Equal(m, again) {
				t.Fatalf("%+v became %+v, %v", m, again, err)
			}
		}
	})
}

func TestAFieldOfAnotherTypeIsNamed(t *testing.T) {
	for field, value := range map[string]string{"seq": "-1", "line": "256", "flags": "[1]", "data": "1", "time": "1"} {
		_, err := parseLine([]byte(`{"data":"","` + field + `":` + value + "}"))
		if err == nil || !strings.HasPrefix(err.Error(), field) {
			t.Errorf("%s: %v", field, err)
		}
	}
}
