package capture

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// TestSenders plays timelines into a channel with two lines and a real archive. Each line
// of a script begins with its time. The capture stops after the last event.
//
//	T HOST SESSION 1..100 [x] [end]   packets of 10 messages from 10.0.0.HOST; x stands for their content
//	T HOST SESSION beat=N             heartbeats, one a second
//	    for=D                         the duration; the default is 1 ms for each packet
//	    B, size=N                     on line B; with messages of N bytes
//	    names=N                       N sessions at once
//	T restart [source=HOST,...] [after=D]   the capture stops and starts
//	T status, T current, T gaps, T stop
//
// With the argument "cboe", SESSION is the unit. The SESSION "nyse" selects that feed, which
// has the options flag=N and reset. The option C selects a third line.
func TestSenders(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	datadriven.RunTest(t, "testdata/senders", func(t *testing.T, d *datadriven.TestData) string {
		return playTimeline(t, d.Input, d.HasArg("cboe"))
	})
}

type timeline struct {
	t       *testing.T
	cboe    bool
	nyse    bool
	lines   int
	clock   *steppedClock
	network *mcasttest.Network
	archive *testArchive
	hosts   map[int]*mcasttest.Endpoint
	events  []timedEvent
	channel *Channel
	stop    func()
	log     lockedBuffer
	out     strings.Builder
}

type timedEvent struct {
	at  time.Duration
	run func()
}

func checked[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func playTimeline(t *testing.T, script string, cboe bool) (result string) {
	synctest.Test(t, func(t *testing.T) {
		l := &timeline{t: t, cboe: cboe, archive: newArchiveWithBuffer(t, store.DefaultQueueBytes), hosts: map[int]*mcasttest.Endpoint{}}
		l.nyse = strings.Contains(script, " nyse ")
		l.lines = 2
		l.clock = &steppedClock{SystemClock: mcast.NewClock()}
		l.network = mcasttest.NewNetwork(mcasttest.Config{Clock: l.clock})
		for line := range strings.Lines(script) {
			l.parse(strings.Fields(line))
		}
		slices.SortStableFunc(l.events, func(a, b timedEvent) int { return cmp.Compare(a.at, b.at) })
		l.start("")
		var before time.Duration
		for _, e := range l.events {
			time.Sleep(e.at - before)
			before = e.at
			synctest.Wait()
			e.run()
		}
		l.stop()
		l.summarize()
		result = l.out.String()
	})
	return result
}

func hostAddr(host int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 0, byte(host >> 8), byte(host)})
}

func (l *timeline) start(sources string) {
	log := slog.New(slog.NewTextHandler(&l.log, nil))
	cfg := Config{Channel: "test", Receiver: receiver.Config{Clock: l.clock, Log: log}}
	if l.cboe {
		cfg.Receiver.Framing = checked(feed.ByName("cboe-pitch"))
	}
	if l.nyse {
		cfg.Receiver.Framing = feed.NYSE{}
	}
	inbox := mcast.NewInbox()
	for i := range l.lines {
		line := Line{Addr: group(i)}
		for host := range strings.FieldsFuncSeq(sources, func(r rune) bool { return r == ',' }) {
			line.Senders = append(line.Senders, hostAddr(checked(strconv.Atoi(host))))
		}
		cfg.Lines = append(cfg.Lines, line)
		inbox.Attach(checked(l.network.Listen(mcast.ListenConfig{Addr: line.Addr, Senders: line.Senders})), i)
	}
	l.channel = checked(New(cfg, inbox))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() {
		_, err := l.channel.Run(ctx, l.archive.Archive)
		done <- err
	}()
	l.stop = func() {
		cancel()
		if err := <-done; err != nil {
			l.t.Error(err)
		}
	}
}

// options are the words of a line, with their values.
type options map[string]string

func (o options) number(key string) int { return checked(strconv.Atoi(cmp.Or(o[key], "0"))) }

func (o options) duration(key string) time.Duration {
	return checked(time.ParseDuration(cmp.Or(o[key], "0s")))
}

func (l *timeline) parse(words []string) {
	at, o := checked(time.ParseDuration(words[0])), options{}
	for _, word := range words[2:] {
		key, value, _ := strings.Cut(word, "=")
		o[key] = cmp.Or(value, "1")
	}
	switch words[1] {
	case "stop":
		l.events = append(l.events, timedEvent{at, func() {}})
	case "status":
		l.events = append(l.events, timedEvent{at, func() { l.status(at) }})
	case "current":
		l.events = append(l.events, timedEvent{at, func() {
			fmt.Fprintf(&l.out, "%v: %v\n", at, checked(CurrentTake(l.archive.Archive, "test", checked(moldcast.ParseSession("DAY")))))
		}})
	case "gaps":
		l.events = append(l.events, timedEvent{at, func() {
			fmt.Fprintln(&l.out, "gaps:", checked(l.channel.Status(l.t.Context())).GapsOpened)
		}})
	case "restart":
		l.events = append(l.events, timedEvent{at, func() {
			l.stop()
			l.clock.off.Add(int64(o.duration("after")))
			l.start(o["source"])
		}})
	default:
		for i := range max(1, o.number("names")) {
			name := words[2]
			if i > 0 {
				name += strconv.Itoa(i)
			}
			host := checked(strconv.Atoi(words[1]))
			l.schedule(at+time.Duration(i)*time.Millisecond, host, l.packets(name, words[3], o), o)
		}
	}
}

func (l *timeline) packets(name, seqs string, o options) (packets [][]byte) {
	if q := o.number("beat"); o["beat"] != "" {
		return slices.Repeat([][]byte{l.packet(name, q, 0, o)}, int(o.duration("for")/time.Second))
	}
	var first, last int
	checked(fmt.Sscanf(seqs, "%d..%d", &first, &last))
	for q := first; q <= last; q += 10 {
		packets = append(packets, l.packet(name, q, min(10, last+1-q), o))
	}
	if o["end"] != "" {
		packets = append(packets, moldcast.AppendHeader(nil, checked(moldcast.ParseSession(name)), moldcast.Seq(last+1), moldcast.EndCount))
	}
	return packets
}

// packet returns messages that end with their letter.
func (l *timeline) packet(name string, first, count int, o options) []byte {
	letter := "a"
	for _, other := range []string{"b", "x"} {
		if o[other] != "" {
			letter = other
		}
	}
	if l.nyse {
		flag := cmp.Or(o.number("flag"), 1+10*min(count, 1)+o.number("reset"))
		b := binary.LittleEndian.AppendUint32([]byte{byte(16 + 11*count), 0, byte(flag), byte(count)}, uint32(first))
		b = binary.LittleEndian.AppendUint64(b, 1)
		for q := first; q < first+count; q++ {
			b = fmt.Appendf(b, "\x0b\x00%c\x00%06d%s", min(q, 100), q, letter)
		}
		return b
	}
	if l.cboe {
		b := binary.LittleEndian.AppendUint32([]byte{byte(8 + 9*count), 0, byte(count), byte(checked(strconv.Atoi(name)))}, uint32(first))
		for i := range count {
			b = fmt.Appendf(b, "\x09\x21%06d%s", first+i, letter)
		}
		return b
	}
	b := moldcast.AppendHeader(nil, checked(moldcast.ParseSession(name)), moldcast.Seq(first), uint16(count))
	for i := range count {
		b = moldcast.AppendMessage(b, fmt.Appendf(nil, "%*d%s", o.number("size"), first+i, letter))
	}
	return b
}

func (l *timeline) schedule(at time.Duration, host int, packets [][]byte, o options) {
	if l.hosts[host] == nil {
		l.hosts[host] = checked(l.network.Listen(mcast.ListenConfig{Addr: netip.AddrPortFrom(hostAddr(host), 5000)}))
	}
	line := o.number("B") + 2*o.number("C")
	l.lines = max(l.lines, line+1)
	pause := cmp.Or(o.duration("for")/time.Duration(len(packets)), time.Millisecond)
	for i, b := range packets {
		send := func() { checked(l.hosts[host].WriteBatch([]mcast.Datagram{{Data: b, Dst: group(line)}})) }
		l.events = append(l.events, timedEvent{at + time.Duration(i)*pause, send})
	}
}

func (l *timeline) status(at time.Duration) {
	var reasons []string
	for _, r := range checked(l.channel.Status(l.t.Context())).Reasons {
		if r.Reason != ReasonLineSilent { // Most scripts leave line B out.
			reasons = append(reasons, r.Reason)
		}
	}
	fmt.Fprintf(&l.out, "%v: %s\n", at, cmp.Or(strings.Join(reasons, " "), "ok"))
}

func (l *timeline) summarize() {
	for _, v := range l.archive.Resident().Views() {
		fmt.Fprintln(&l.out, l.describe(v))
	}
	warnings := senderWarnings.FindAllString(l.log.b.String(), -1)
	slices.Sort(warnings) // A packet and a review may have the same time.
	for _, warning := range warnings {
		fmt.Fprintln(&l.out, "log:", warning)
	}
}

var mixedWithoutDoubt = regexp.MustCompile(`\b(complete|intact) [a-z]\[[^]]*\] [a-z]\[`)

var senderWarnings = regexp.MustCompile(`\buse=.*|have sent messages on line .|carries retransmissions.*answers=`)

func (l *timeline) describe(v *store.View) string {
	letters := map[byte]*moldcast.Set{}
	messages := l.archive.messages(v)
	for _, q := range slices.Sorted(maps.Keys(messages)) {
		letter := messages[q][len(messages[q])-1]
		letters[letter] = cmp.Or(letters[letter], new(moldcast.Set))
		letters[letter].Add(moldcast.Range{First: q, Next: q + 1})
	}
	info, ref := v.Info(), v.Ref()
	text := fmt.Sprint(ref, " ", info.Verdict)
	for _, letter := range slices.Sorted(maps.Keys(letters)) {
		text += fmt.Sprintf(" %c%v", letter, letters[letter].Ranges())
	}
	if checked(CurrentTake(l.archive.Archive, ref.Channel, ref.Session)) == ref {
		text += " current"
	}
	return fmt.Sprint(text, " from ", v.Senders().Addrs)
}

func TestARefusedSessionIsAProblem(t *testing.T) {
	t.Parallel()
	got := playTimeline(t, "0s 9 F beat=1 names=256 for=3s\n1500ms 1 DAY 1..1000 end for=1s\n3s status", false)
	if !strings.HasPrefix(got, "3s: session_limit\n") {
		t.Errorf("%.200s", got)
	}
}

// While the venue sends messages, its newest take is the current one, whatever a test sender does.
func TestTestSenderIsNeverCurrent(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	venueIsCurrent := regexp.MustCompile(`intact [ab]\[1\.\.[24]000\] current from \[10.0.0.1\]`)
	for seed := range uint64(envtest.Size(60, 4)) {
		random := envtest.Rand(seed, 34)
		script := fmt.Sprintf("0s 1 DAY 1..2000 for=4s\n%dms 9 DAY 1..4000 x for=%ds\n", 500+random.IntN(3000), 10+random.IntN(10))
		next := []string{"2001..4000 a", "1..2000 b"}[random.IntN(2)]
		resumes := 4000 + random.IntN(2)*random.IntN(6000)
		script += fmt.Sprintf("%dms 1 DAY %s for=%dms\n", resumes, next, 24000-resumes)
		if got := playTimeline(t, script, false); !venueIsCurrent.MatchString(got) {
			t.Errorf("seed %d: the script\n%sgives\n%s", seed, script, got)
		}
		// After a restart of the capture, a test sender may look like a standby.
		script += fmt.Sprintf("%dms restart\n", 11000+random.IntN(9000))
		if got := playTimeline(t, script, false); mixedWithoutDoubt.MatchString(got) {
			t.Errorf("seed %d: the script\n%sgives\n%s", seed, script, got)
		}
	}
}

// A large burst from a new address waits for its decision, and loses nothing.
func TestMoveLosesNothingAtAHighRate(t *testing.T) {
	envtest.LongOnly(t)
	got := playTimeline(t, "0s 1 DAY 1..3000 size=6000\n300ms 2 DAY 3001..18000 size=6000 end\n9s stop", false)
	if !strings.HasPrefix(got, "test/DAY complete a[1..18000]") {
		t.Error(got)
	}
}

// Version 1.0 has recorded unknown senders apart. A capture neither continues nor prefers such a take.
func TestUnknownSendersTakeIsNotContinued(t *testing.T) {
	t.Parallel()
	a := newArchiveWithBuffer(t, store.DefaultQueueBytes)
	for _, isUnknownSender := range []bool{false, true} {
		r := checked(a.RecordNew("test", checked(moldcast.ParseSession("DAY"))))
		r.Start(1)
		r.SetProvenance(moldcast.Provenance{UnknownSender: isUnknownSender})
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		if current := checked(CurrentTake(a.Archive, "test", r.Ref().Session)); current.Take != 1 {
			t.Errorf("the current take is %v", current)
		}
	}
}
