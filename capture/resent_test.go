package capture

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// outcome returns the recordings and the states of a timeline, without their names.
func outcome(t *testing.T, script string) string {
	got := playTimeline(t, script, !strings.Contains(script, " nyse "))
	got = regexp.MustCompile(`(?m)^log: (use|send).*\n|^test\S* | current| from .*`).ReplaceAllString(got, "")
	return strings.ReplaceAll(strings.TrimSpace(got), "\n", "; ")
}

// Whatever a line marks as resent, the result is that of lines without loss, and one warning.
func TestMarkedRetransmissionsOnlyFillGaps(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(48, 4)) {
		random := envtest.Rand(seed, 36)
		first, host := []int{1, 5001}[seed%2], 1+seed/2%2
		var lines, lost string
		for _, line := range []string{"", "B"} {
			lines += fmt.Sprintf("1s 1 nyse %d..%d for=2s %s\n", first, first+1499, line)
			lost += fmt.Sprintf("3s 1 nyse %d..%d %s\n", first+1500, first+1529, line)
			lines += fmt.Sprintf("3010ms 1 nyse %d..%d for=1s %s\n", first+1530, first+1999, line)
			lines += fmt.Sprintf("5s 1 nyse beat=%d for=8s %s\n", first+2000, line)
		}
		lines += "12s status\n"
		var group string
		send := func(ms int, what string) { group += fmt.Sprintf("%dms %d nyse %s C\n", ms, host, what) }
		send(random.IntN(9000), "7..7 flag=21")
		for range 6 {
			q := []int{1, 1 + random.IntN(first+400)}[random.IntN(2)]
			if q < first {
				q = min(q, first-1400) // A nearer one would extend the take.
			}
			send(2500+random.IntN(8000), fmt.Sprintf("%d..%d flag=15", q, q+random.IntN(300)))
		}
		send(3012+random.IntN(2)*random.IntN(4000), fmt.Sprintf("%d..%d flag=15", first+1499, first+1529))
		want := outcome(t, lines+lost) + "; log: carries retransmissions, which only fill gaps; name a retransmission group with answers="
		if got := outcome(t, lines+group); got != want {
			t.Errorf("seed %d: got %s\nwant %s\n%s", seed, got, want, group)
		}
	}
}

func TestResentMessagesNeedEvidence(t *testing.T) {
	t.Parallel()
	const hole = "0s 1 nyse 1..100\n10ms 1 nyse 131..200\n1s 1 nyse beat=201 for=6s\n"
	for _, c := range []struct{ what, script, want string }{
		{"no line", "1s 1 nyse 1..500 flag=15 B", ""},
		{"only the reset of a line", "0s 1 nyse 1..1 reset", "a[1..1]"},
		{"a new address on the venue's line", hole + "1s 9 nyse 91..130 flag=15", "intact a[1..200]"},
		{"a new address that repeats nothing", hole + "5s 9 nyse 101..130 x flag=15 B", "unverified a[1..100 131..200] x[101..130]"},
		{"a new address that repeats a message", hole + "5s 9 nyse 100..130 flag=15 B", "a[1..200]"},
		{"another channel", hole + "1s 1 nyse 91..130 x flag=15 B", "a[1..100 131..200]"},
		{"another channel within the hole", hole + "1s 1 nyse 111..120 x flag=15 B", "a[1..100 131..200] x[111..120]"},
		{"an exact fit", hole + "1s 1 nyse 101..130 flag=15 B", "unverified a[1..200]"},
		{"a group cannot prove itself", hole + "1s 1 nyse 101..130 flag=15 B\n2s 1 nyse 101..130 flag=15 B", "unverified a[1..200]"},
		{"a later proof", hole + "1s 1 nyse 101..130 flag=15 B\n2s 1 nyse 1..10 flag=15 B", "intact a[1..200]"},
		{"above the head", hole + "1s 1 nyse 191..220 flag=15 B", "a[1..100 131..220]"},
		{"another channel above the head", hole + "1s 1 nyse 201..220 x flag=15 B", "a[1..100 131..200]"},
		{"before a late join", "0s 1 nyse 101..600 for=2s\n1s 1 nyse 1..101 flag=15 B", "intact a[1..600]"},
		{"a reset that only one line has", "0s 2 nyse 1..1 reset B\n1s 1 nyse 2..100", "a[1..100]"},
		{"another channel that fits by chance", hole + "1s 1 nyse 101..140 x flag=15 B", "unverified a[1..100 131..200] x[101..130]"},
		{"silent lines", hole + "20s 1 nyse 101..130 flag=15 B", "unverified a[1..200]"},
		{"the next take", hole + "6100ms 1 nyse 101..130 b flag=15 B\n6101ms 1 nyse 1..200 b reset", "a[1..100 131..200]; * b[1..200]"},
		{"a retransmission cannot silence a line", "0s 9 nyse 5..5 flag=13\n1s 1 nyse 1..1 reset\n2s 1 nyse 2..100", "a[1..100]"},
		{"a Cboe line that begins with a restart", "0s 1 1 5001..6000 for=4s\n4s 1 1 1..300 b B\n9s stop", "a[5001..6000]; * b[1..300]"},
		{"Cboe lines that restart early", "0s 1 1 5001..5100\n0s 1 1 5001..5100 B\n1s 1 1 1..50 b\n1s 1 1 1..50 b B", "a[5001..5100]; * b[1..50]"},
		{"a Cboe line that restarts first, with a loss", "0s 1 1 5001..8000 for=5500ms\n5s 1 1 1..100 b for=100ms B\n" +
			"5200ms 1 1 1501..3000 b for=1s B\n5600ms 1 1 101..3000 b for=1200ms", "a[5001..8000]; * b[1..3000]"},
		{"a slow Cboe line that outlives the other", "0s 1 1 1..1000 for=1s\n300ms 1 1 1..2000 for=2s B", "a[1..2000]"},
	} {
		pattern := strings.ReplaceAll(regexp.QuoteMeta(c.want), `\*`, `\S+`)
		if got := outcome(t, c.script); !regexp.MustCompile(`^(\S+ )?` + pattern + `((; )?log.*)?$`).MatchString(got) {
			t.Errorf("%s: got %q, want %q", c.what, got, c.want)
		}
	}
}

// A line with another take may look like a slow line. It leaves a doubt, even if it fills the whole hole.
func TestLineWithAnotherTakeLeavesADoubt(t *testing.T) {
	t.Parallel()
	for _, other := range []string{
		"2s 1 1 1..300 b for=500ms B\n2600ms 1 1 301..5000 b for=4s B",
		"3s 1 1 1..100 b B\n4400ms 1 1 101..5000 b for=6s B",
		"3s 1 1 1..100 b B\n3200ms 1 1 91..5000 b for=6s B",
	} {
		got := outcome(t, "0s 1 1 5001..6000 for=11s\n"+other)
		if mixedWithoutDoubt.MatchString(got) || !strings.Contains(got, "a[5001..6000]") || !strings.Contains(got, "b[1..5000]") {
			t.Errorf("the script\n%s\ngives %s", other, got)
		}
	}
}

// Cboe marks no retransmissions. Whatever a line does, none of its messages is lost.
func TestNoMessageOfASlowLineIsLost(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(120, 8)) {
		random := envtest.Rand(seed, 37)
		lag, last := 150+random.IntN(900), []int{400, 450, 2000}[random.IntN(3)]
		script := "0s 1 1 1..200 for=1s\n1100ms 1 1 221..400 for=900ms\n"
		script += fmt.Sprintf("%dms %d 1 1..%d for=%dms B\n", lag, 1+seed%2, last, 5*last)
		if seed/2%4 > 0 {
			script += fmt.Sprintf("%dms %d 1 beat=0 for=1s B\n", random.IntN(2*lag), 1+seed%2)
		}
		script += fmt.Sprintf("%ds stop", random.IntN(8))
		if got := outcome(t, script); !strings.HasSuffix(got, fmt.Sprintf(" a[1..%d]", last)) || strings.Contains(got, ";") {
			t.Errorf("seed %d: got %s\n%s", seed, got, script)
		}
	}
}

func TestResentEndMessageEndsTheSession(t *testing.T) {
	virtual(t, false, func(c *Config) { c.Receiver.Framing = feed.IEX{} }, func(l *late) {
		encoder := must(feed.NewEncoder(moldcast.Feed{Name: feed.IEXName, Unit: 1}, must(moldcast.ParseSession("7"))))
		event := func(q moldcast.Seq, kind string) moldcast.Piece {
			return moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("S"+kind+"12345678")), 1)}
		}
		l.offer(encoder.Append(nil, new(event(1, "O"))))
		l.offer(encoder.AppendHeartbeat(nil, 3, moldcast.Header{}))
		l.c.receiver.Do(context.Background(), func() {
			for take := range l.c.receiver.Arbiter.Takes {
				take.StoreRepair(event(2, "C"), gap.Live)
			}
		})
		time.Sleep(2 * time.Second)
		l.want("ended")
	})
}
