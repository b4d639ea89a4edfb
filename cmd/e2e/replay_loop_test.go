package e2e

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	layouts "github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp/mdptest"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// booksAt describes all books of a recording before each of some messages.
func booksAt(t *testing.T, v *store.View, positions ...moldcast.Seq) (states []string) {
	t.Helper()
	schema, err := layouts.ParseSchema(mdptest.Schema)
	mustSucceed(t, err)
	rec, err := books.NewOpener(func(*store.View) (books.Settings, error) {
		return books.Settings{Schemas: []*layouts.Schema{schema}}, nil
	}).Open(v)
	mustSucceed(t, err)
	r := rec.Reader(books.Start{Seq: 1})
	for _, next := range positions {
		for _, err := r.Peek(); err != io.EOF && r.Seq() < next; _, err = r.Peek() {
			mustSucceed(t, err)
			r.Apply(func(*book.Event) {})
		}
		var state strings.Builder
		for _, b := range r.Books.All() {
			isDegraded := b.Fault != "" && v.Ref().Take == 1 // Our books trust no later take, because it may follow a failover.
			fmt.Fprintln(&state, b.Symbol, b.Top(book.Bid, 1000), b.Top(book.Ask, 1000), isDegraded)
		}
		states = append(states, state.String())
	}
	return states
}

// Where the numbers continue, the replay also loses the messages around the beginning of the second loop.
func TestACaptureOfThreeLoopsHasTheOriginalBooksAfterEach(t *testing.T) {
	t.Parallel()
	for protocol, c := range map[string]struct {
		feed, login, options string // The options are those of the request server.
		continues            bool
	}{
		"ITCH":   {feed: "moldudp64"},
		"DEEP+":  {feed: "iex-tp"},
		"Pillar": {feed: "nyse-pillar"},
		"PITCH":  {"cboe-pitch", "0001:FIRM:secret", ",login=login,answers=" + newGroup(t, 22), true},
		"MDP":    {"cme-mdp3", "firm:secret", ",login=login,channel=310", true},
	} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if protocol == "MDP" {
				venue := mdptest.NewVenue(envtest.Rand(8, 4), cmeOpen)
				venue.Define()
				venue.Run(100)
				importCME(t, dir, "es", venue.Packets)
			} else {
				dir = importDatagrams(t, flowtest.Encode(flowtest.Venues[protocol](), generatedFlow()[:300]))
			}
			source := viewsOf(t, filepath.Join(dir, "archive"))[0]
			end := source.Extent().Next
			line, messages := newGroup(t, 21), 3*int(end-1)
			capture := fmt.Sprintf("capture --archive live --channel v --feed %s --interface lo --line %s --http 127.0.0.1:0", c.feed, line)
			replay := "replay latest --loop 3 --interface lo --rate 20kpps --group " + line + " --linger "
			if c.continues {
				writeFile(t, filepath.Join(dir, "login"), []byte(c.login))
				server := freeAddress(t) + c.options
				capture += " --gap-timeout 1h --request-server " + server
				replay += fmt.Sprintf("1h --impair drop=%d..%d --retransmit-listen %s", end-5, end+5, server)
				messages += 2
			} else {
				replay += "0s"
			}
			recorder := Start(t, dir, strings.Fields(capture)...)
			http := recorder.Event("ready")["http"].(string)
			Start(t, dir, strings.Fields(replay)...)
			WaitStatus(t, http, func(c map[string]any) bool { return Number(t, c, "messages") >= messages })
			recorder.Signal(syscall.SIGTERM)
			recorder.Exit(0)

			var states []string
			for _, v := range viewsOf(t, filepath.Join(dir, "live")) {
				if info := v.Info(); !info.Verdict.Sound() || info.NeverRecorded > 0 {
					t.Errorf("%v is %+v", v.Ref(), info)
				}
				if c.continues {
					states = booksAt(t, v, end, 2*end, 3*end)
				} else {
					states = append(states, booksAt(t, v, end)...)
				}
			}
			if want := slices.Repeat(booksAt(t, source, end), 3); !slices.Equal(states, want) {
				t.Errorf("the books after the loops are\n%s\nwant three times\n%s", states, want[0])
			}
		})
	}
}

func TestAHandlerJoinsALaterLoopWithASnapshot(t *testing.T) {
	envtest.LongOnly(t)
	forEachSnapshotService(t, func(t *testing.T, d snapshotDay) {
		const flags = " --loop forever --linger 0s --set paused=true --http 127.0.0.1:0 --group "
		ready := d.serve("replay latest"+flags+newGroup(t, 11), "--retransmit-listen")
		control := &driven{t: t, http: ready["http"].(string)}
		control.post("step?packets=100000")
		envtest.Eventually(t, "the second loop", func() bool { return Number(t, Status(t, control.http), "loop") == 2 })
		recorded := d.datagrams[len(d.datagrams)*3/4].First
		control.post(fmt.Sprint("seek?seq=", recorded))
		d.session = ""
		s := d.snapshot(ready)
		if want := map[string]uint64{"ITCH": recorded, "PITCH": recorded + uint64(len(d.messages)) + 1, "Pillar": recorded}[d.protocol]; s.Next != want {
			t.Fatalf("the snapshot lacks message %d, want %d", s.Next, want)
		}
		s.WantBooks(t, d.protocol, d.messages[:recorded-1], d.messages[recorded-1:])
	})
}

// After a Unit Clear or a reset, nothing would restate the orders that a snapshot of the first loop has.
func TestALoopWithSnapshotsMustNotBeginDuringTheDay(t *testing.T) {
	envtest.LongOnly(t)
	forEachSnapshotService(t, func(t *testing.T, d snapshotDay) {
		args := d.withService("replay latest --from-seq 1000 --loop 2 --linger 0s --speed max --group "+newGroup(t, 11), "--retransmit-listen")
		p := Start(t, d.dir, args...)
		if d.protocol == "ITCH" { // Its handler needs another snapshot for each session.
			p.Exit(0)
			return
		}
		p.Exit(2)
		if !strings.Contains(p.Stderr.String(), "would lack the orders from before the range") {
			t.Errorf("the refusal is %q", &p.Stderr)
		}
	})
}
