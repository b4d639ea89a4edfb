package soup

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldtape/moldtape/moldcast"
)

// TestClientFollowsTheScripts runs testdata/script. Each script has one client and one timeline.
// Commands:
//
//	client [session=S] [seq=N] [user=U] [password=P]
//	run     one line each, T VERB ARG…; T is a duration on the timeline. Prints
//	        the results: events, "-> bytes" to be sent, errors.
//	          in "BYTES"     bytes arrive (a Go string literal)
//	          poll
//	          logout
func TestClientFollowsTheScripts(t *testing.T) {
	datadriven.Walk(t, filepath.Join("testdata", "script"), func(t *testing.T, path string) {
		var c *Client
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out strings.Builder
			switch d.Cmd {
			case "client":
				l := Login{Session: Blank}
				for _, a := range d.CmdArgs {
					switch v := a.Vals[0]; a.Key {
					case "session":
						l.Session = name(t, v)
					case "seq":
						n, _ := strconv.ParseUint(v, 10, 64)
						l.Seq = moldcast.Seq(n)
					case "user":
						l.User = v
					case "password":
						l.Password = v
					}
				}
				c = NewClient(0, l)
				fmt.Fprintf(&out, "-> %q\n", c.Output(0))
			case "run":
				for line := range strings.Lines(d.Input) {
					step(t, &out, c, strings.TrimSpace(line))
				}
			}
			return out.String()
		})
	})
}

func name(t *testing.T, text string) moldcast.Session {
	t.Helper()
	s, err := moldcast.ParseSession(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func step(t *testing.T, out *strings.Builder, c *Client, line string) {
	t.Helper()
	when, rest, _ := strings.Cut(line, " ")
	verb, arg, _ := strings.Cut(rest, " ")
	dur, err := time.ParseDuration(when)
	if err != nil {
		t.Fatalf("%q: %v", line, err)
	}
	now := moldcast.Instant(dur)
	switch verb {
	case "in":
		b, err := strconv.Unquote(arg)
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		drive(out, c, []byte(b))
	case "poll":
		c.Poll(now)
	case "logout":
		c.Logout()
	default:
		t.Fatalf("%q", line)
	}
	if b := c.Output(now); len(b) > 0 {
		fmt.Fprintf(out, "-> %q\n", b)
	}
}

// drive passes b to c and prints the events. Each message gets its own line, so the
// output does not depend on how messages are batched.
func drive(out *strings.Builder, c *Client, b []byte) error {
	for len(b) > 0 {
		n, events, err := c.Receive(b)
		b = b[n:]
		for _, e := range events {
			switch e.Kind {
			case Accepted:
				fmt.Fprintf(out, "accepted %v at %d\n", e.Session, e.First)
			case Data:
				for seq := e.First; e.Msgs.Len() > 0; seq++ {
					fmt.Fprintf(out, "%d %q\n", seq, e.Msgs.Next())
					if len(e.Packets) > 0 && e.Packets[0].Next == seq+1 {
						fmt.Fprintf(out, "packet %v\n", e.Packets[0].Header)
						e.Packets = e.Packets[1:]
					}
				}
			case Alive:
				fmt.Fprintln(out, "alive")
			case Hole:
				fmt.Fprintf(out, "hole [%d,%d)\n", e.Range.First, e.Range.Next)
			case Gap:
				fmt.Fprintf(out, "gap [%d,%d)\n", e.Range.First, e.Range.Next)
			case Debug:
				fmt.Fprintf(out, "debug %q\n", e.Text)
			case NoSnapshot:
				fmt.Fprintln(out, "no snapshot")
			case Snapshot:
				fmt.Fprintf(out, "snapshot at %d of %d bytes, %x\n", e.First, e.Size, e.Sum[:4])
			case SnapshotBytes:
				fmt.Fprintf(out, "snapshot %q\n", e.Bytes)
			case SnapshotDone:
				fmt.Fprintf(out, "snapshot done, next %d\n", e.First)
			case End:
				fmt.Fprintf(out, "end at %d\n", e.First)
			}
		}
		if err != nil {
			var r *RejectedError
			if !errors.As(err, &r) && !errors.Is(err, ErrProtocol) {
				fmt.Fprint(out, "untyped ")
			}
			fmt.Fprintf(out, "error %v\n", err)
			return err
		}
	}
	return nil
}
