package cli

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// itchOf returns an ITCH message. Only the type A gets the symbol.
func itchOf(code byte, locate uint16, symbol string) string {
	msg := make([]byte, sizeIn(itchOffsets[code]))
	msg[0] = code
	binary.BigEndian.PutUint16(msg[1:], locate)
	if code == 'A' {
		msg[19], msg[23], msg[35] = 'B', 1, 1
		copy(msg[24:], fmt.Sprintf("%-8s", symbol))
	}
	return string(msg)
}

func seqsIn(lines string) string {
	return strings.Join(regexp.MustCompile(`(?m)^\d+`).FindAllString(lines, -1), " ")
}

func TestCatSelects(t *testing.T) {
	t.Parallel()
	archive := importOf(t,
		moldOf(0, 11, itchOf('D', 1, ""), itchOf('S', 0, ""), itchOf('A', 1, "AAA"), itchOf('A', 2, "BBB")),
		moldOf(time.Second, 15, itchOf('E', 1, ""), itchOf('D', 2, ""), itchOf('D', 3, "")),
		moldOf(2*time.Second, 20, itchOf('A', 2, "DDD"), itchOf('D', 2, "")))
	for _, c := range []struct {
		flags, seqs, note string
		code              int
	}{
		{"", "11 12 13 14 15 16 17 20 21", `hole 18\.\.19`, 1},
		{"--from-seq 19 --to-seq 19", "", `hole 19\.\.19`, 1},
		{"--from-seq 1 --to-seq 12", "11 12", "begins at 11", 0},
		{"--from-seq 21 --to-seq 30", "21", "ends at 21", 0},
		{"--from-seq 21 --follow", "21", "no process records it", 0},
		{"--tz UTC --from-time 20:50:32 --to-seq 16", "15 16", `\A\z`, 0},
		{"--tz UTC --from-time 20:50:32.5", "20 21", `hole 18\.\.19`, 1},
		{"--tz UTC --from-time 20:50:32.5 --to-time 20:50:32.6", "", `hole 18\.\.19`, 1},
		{"--to-seq 17 --symbol aaa", "11 13 15", `\A\z`, 0},
		{"--to-seq 17 --from-seq 15 --symbol AAA,BBB", "15 16", `\A\z`, 0},
		{"--to-seq 17 --symbol AAA --type D,order_executed", "11 15", `\A\z`, 0},
		{"--to-seq 17 --symbol CCC", "", `(?s)locate code of CCC.*unknown: 1\n`, 0},
		{"--symbol BBB", "14 16", "locate code of a selected symbol changes", 1},
		{"--type z", "", "A add_order", 2},
		{"--symbol ABCDEFGHI", "", "--symbol", 2},
	} {
		out, errs := mustExit(t, c.code, archive, strings.Fields("cat S "+c.flags)...)
		if seqsIn(out) != c.seqs || !regexp.MustCompile(c.note).MatchString(errs) {
			t.Errorf("%s: got %q and %q, want %q and %q", c.flags, seqsIn(out), errs, c.seqs, c.note)
		}
	}
}

// TestCatLooksBeforeItsRange needs the add of an order, or the mapping of a symbol.
func TestCatLooksBeforeItsRange(t *testing.T) {
	t.Parallel()
	zeros := func(n int) string { return strings.Repeat("\x00", n) }
	pitchAdd := func(id, symbol string) string { return "\x1a\x22" + zeros(4) + id + "B\x01\x00" + symbol + zeros(3) }
	pitchDelete := func(id string) string { return "\x0e\x29" + zeros(4) + id }
	pillarMapping := "\x2c\x00\x03\x00IDX1BRK A" + zeros(11) + "\x02" + zeros(19)
	pillarCross := "\x1d\x00\x6f\x00" + zeros(4) + "IDX1" + zeros(8) + "\x07" + zeros(7) + "O"
	for _, c := range []struct {
		feed, header, messages string
		flags                  []string
		want                   string
	}{
		{
			"cboe-pitch", "\x04\x01\x01" + zeros(3),
			pitchAdd("order__1", "AAA   ") + pitchAdd("order__2", "BBB   ") + pitchDelete("order__1") + pitchDelete("order__2"),
			[]string{"--from-seq", "3", "--symbol", "AAA"}, `\A3 \S+ 0x29 delete_order .*\n\z`,
		},
		{"nyse-pillar", "\x0b\x02\x01" + zeros(11), pillarMapping + pillarCross, []string{"--from-seq", "2"}, `\A2 .* price=0.07 `},
		{"nyse-pillar", "\x0b\x02\x01" + zeros(11), pillarMapping + pillarCross, []string{"--symbol", "brk a"}, `\A1 .*\n2 .*\n\z`},
	} {
		d := moldOf(0, 1)
		d.data = binary.LittleEndian.AppendUint16(nil, uint16(2+len(c.header+c.messages)))
		d.data = append(d.data, c.header+c.messages...)
		archive := archiveDir(t)
		mustExit(t, 0, archive, "import", "--feed", c.feed, captureFile(t, "day.pcap", d))
		out, _ := mustExit(t, 0, archive, append([]string{"cat", "latest"}, c.flags...)...)
		wantMatch(t, out, c.want)
	}
}

func TestCatOfDamageAgreesWithExport(t *testing.T) {
	t.Parallel()
	good := flippable(t)
	archive := flipped(t, good, firstSegment(t, good), func(content []byte) int { return 8 * 200 })
	out, errs := mustExit(t, 1, archive, "cat", "latest")
	wantMatch(t, errs, `hole .*damaged`)
	rest, _ := mustExit(t, 0, archive, "export", "latest", "--allow-holes", "--format", "ndjson", "-o", "-")
	if got, want := strings.Count(out, "\n"), strings.Count(rest, "\n"); got != want {
		t.Errorf("cat has %d messages, and export %d", got, want)
	}
}

func firstSegment(t *testing.T, archive string) string {
	names, err := fs.Glob(os.DirFS(archive), "recordings/*/*/*.sst")
	noError(t, err)
	return names[0]
}

// A watchedBuffer can be read while a command writes it.
type watchedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (w *watchedBuffer) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(b)
}

func (w *watchedBuffer) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}

// liveRecording returns a recording with message 1, and a function that adds message N at second N.
func liveRecording(t *testing.T) (archive string, r *store.Recording, add func(...moldcast.Seq)) {
	archive = archiveDir(t)
	a, err := store.OpenWriter(archive, store.Options{MinFree: 1})
	noError(t, err)
	t.Cleanup(func() { a.Close() })
	ref, _ := store.ParseRef("c/S@1")
	r, err = a.Record(ref)
	noError(t, err)
	add = func(seqs ...moldcast.Seq) {
		for _, seq := range seqs {
			at := t0 + moldcast.Stamp(seq)*1e9
			_, err := r.Append(moldcast.Piece{First: seq, Msgs: moldcast.MessagesOf([]byte{0, 1, 'm'}, 1), Time: at, Arrival: at})
			noError(t, err)
		}
		noError(t, a.Flush(t.Context()))
	}
	add(1)
	return archive, r, add
}

func startFollow(archive string, out, errs io.Writer, flags string) <-chan int {
	code := make(chan int, 1)
	go func() {
		code <- Main(append(strings.Fields("cat S --follow --tz UTC "+flags), "--archive", archive), nil, out, errs)
	}()
	return code
}

func TestFollowWaitsForGapsAndPrintsLateRepairs(t *testing.T) {
	t.Parallel()
	archive, r, add := liveRecording(t)
	add(3, 6)
	var out, errs watchedBuffer
	code := startFollow(archive, &out, &errs, "")
	await := func(want string) {
		envtest.Eventually(t, want, func() bool { return len(seqsIn(out.String())) >= len(want) })
		if got := seqsIn(out.String()); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	await("1")
	r.AddHole(moldcast.Hole{Range: moldcast.Range{First: 4, Next: 6}, Reason: moldcast.Unrecoverable, Time: t0})
	add(2)
	await("1 2 3 6")
	add(5, 8)
	noError(t, r.Close())
	if got := <-code; got != 1 {
		t.Errorf("the exit code is %d", got)
	}
	await("1 2 3 6 5 8")
	wantInOrder(t, errs.String(), "hole 4..5 (unrecoverable)", "5..5 was repaired", "hole 7..7", "messages in holes: 2")
}

func TestFollowWaitsForItsRange(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--from-seq 3 --to-seq 4", "--from-time 20:50:34 --to-time 20:50:36"} {
		archive, _, add := liveRecording(t)
		var out, errs watchedBuffer
		code := startFollow(archive, &out, &errs, flags)
		envtest.Eventually(t, "cat runs", func() bool { return errs.String() != "" })
		add(2, 3, 4, 5, 6)
		if <-code != 0 || seqsIn(out.String()) != "3 4" {
			t.Errorf("%s: %v%v", flags, &out, &errs)
		}
	}
}

func TestClosedPipeEndsCatEvenOnAQuietFeed(t *testing.T) {
	t.Parallel()
	archive, _, _ := liveRecording(t)
	r, w, err := os.Pipe()
	noError(t, err)
	defer w.Close()
	var errs watchedBuffer
	code := startFollow(archive, w, &errs, "--json")
	noError(t, json.NewDecoder(r).Decode(new(any)))
	r.Close()
	if <-code != 0 || <-startFollow(archive, w, &errs, "") != 0 || strings.Contains(errs.String(), "pipe") {
		t.Error(&errs)
	}
}
