package formattest

import (
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// failure keeps the message with which an assertion would have ended a test.
type failure struct{ message string }

func (*failure) Helper()                             {}
func (f *failure) Fatalf(format string, args ...any) { f.message = fmt.Sprintf(format, args...) }

func TestEqualNamesTheFieldThatDiffers(t *testing.T) {
	type value struct {
		List    []int
		Err     error
		Addr    netip.Addr
		Time    time.Time
		private int
	}
	want := value{Err: io.EOF, Addr: netip.MustParseAddr("192.0.2.1"), Time: time.Unix(1, 0).UTC()}
	same := want
	same.List = []int{}
	same.Err = fmt.Errorf("reading: %w", io.EOF)
	Equal(t, "an empty list and a wrapped error", same, want)

	for field, change := range map[string]func(*value){
		"List":    func(v *value) { v.List = []int{0} },
		"Err":     func(v *value) { v.Err = nil },
		"Addr":    func(v *value) { v.Addr = v.Addr.Next() },
		"Time":    func(v *value) { v.Time = v.Time.In(time.FixedZone("", 3600)) },
		"private": func(v *value) { v.private++ },
	} {
		got := want
		change(&got)
		var f failure
		Equal(&f, "value", got, want)
		if !strings.Contains(strings.Join(strings.Fields(f.message), " "), "+ "+field+":") {
			t.Errorf("another %s gives the message %q", field, f.message)
		}
	}
}
