package capture

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// Two units share both lines. Line A also loses packets at the start and after pauses, when
// line B does not follow the take. B is 2 ms late, or reorders within that time, or its reader stalls.
func TestLossOnOneLineOpensNoGap(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(100, 6)) {
		random := envtest.Rand(seed, 37)
		var script string
		var onA, onB time.Duration
		next := [2]int{1, 1}
		for range 200 {
			onA += time.Duration(1+random.IntN(400)) * time.Microsecond
			if seed%3 == 1 && random.IntN(40) == 0 {
				onA += 4 * time.Second
			}
			onB = max(onB+time.Microsecond, onA+2*time.Millisecond)
			if seed%3 == 2 && random.IntN(40) == 0 {
				onB = max(onB, onA+20*time.Millisecond)
			}
			if seed%6 == 0 {
				onB = onA + time.Duration(random.IntN(2000))*time.Microsecond
			}
			unit, count := random.IntN(2), 1+random.IntN(5)
			packet := fmt.Sprintf("%d %d..%d", 1+unit, next[unit], next[unit]+count-1)
			next[unit] += count
			if random.IntN(4) > 0 {
				script += fmt.Sprintln(onA, 1, packet)
			}
			script += fmt.Sprintln(onB, 1+seed%2, packet, "B")
		}
		got := playTimeline(t, script+fmt.Sprintln(onB+time.Second, "gaps"), true)
		hasAll := func(unit int) bool { return strings.Contains(got, fmt.Sprintf("a[1..%d]", next[unit]-1)) }
		if !strings.HasPrefix(got, "gaps: 0\n") || !hasAll(0) || !hasAll(1) {
			t.Errorf("seed %d: %q", seed, got)
		}
	}
}

func TestLossOnAllLinesSoonOpensAGap(t *testing.T) {
	t.Parallel()
	const lineA = "0s 1 1 1..10\n1s 1 1 21..30\n"
	for script, want := range map[string]string{
		lineA + "0s 1 1 1..10 B\n1s 1 1 21..30 B\n1006ms gaps":            "gaps: 1\n",
		lineA + "0s 1 1 1..10 B\n1056ms gaps\n2s 1 1 41..50\n2006ms gaps": "gaps: 1\ngaps: 2\n",
	} {
		if got := playTimeline(t, script, true); !strings.HasPrefix(got, want) {
			t.Errorf("the script\n%s\ngives\n%s", script, got)
		}
	}
}
