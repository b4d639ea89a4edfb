package health

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

func TestJudgeNamesTheMostUrgentProblem(t *testing.T) {
	now := time.Now()
	hole := []Recording{{Name: "c/S", Verdict: store.Incomplete, Lost: 3}}
	repaired := []Recording{{Name: "c/S", Verdict: store.Complete}}
	for want, n := range map[string]Node{
		"ok: recording 1 channel":                      {Channels: []Channel{{Name: "c", Activity: Closed}, {Name: "d", Activity: Records}}},
		"idle: outside the trading hours of 1 channel": {Channels: []Channel{{Name: "c", Activity: Closed}}, Clock: store.Clock{State: store.Unsynchronized}},
		"critical: messages lost on channel c":         {Channels: []Channel{{Name: "c", Stored: hole}}, Statements: "broken"},
		"ok: serving 1 channel":                        {Channels: []Channel{{Name: "c", Activity: Serves, Stored: hole, Recordings: repaired}}},
		"critical: the disk is almost full":            {Disk: &store.Space{FreeBytes: 140, SizeBytes: 1000, ReserveBytes: 100}},
		"idle: the archive has no recording yet":       {Disk: &store.Space{FreeBytes: 160, SizeBytes: 1000, ReserveBytes: 100}},
		"warning: the upload is behind":                {Upload: &bucket.Backlog{Oldest: new(now.Add(-2 * time.Hour))}},
	} {
		n.Now = now
		r := Judge(n)
		if got := fmt.Sprint(r.Severity, ": ", r.Headline); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestClassesAreInTheOrderOfSeverity(t *testing.T) {
	rank := map[Severity]int{Critical: 1, Warning: 2, Notice: 3}
	if !slices.IsSortedFunc(Classes, func(a, b Class) int { return rank[a.Severity] - rank[b.Severity] }) {
		t.Error("a milder problem would hide a worse one")
	}
}

func TestOneCauseIsOneLineOfTheLog(t *testing.T) {
	var out strings.Builder
	log := Log{To: slog.New(slog.NewTextHandler(&out, nil)), Gather: 2 * time.Second}
	var now moldcast.Instant
	for i := 200; i > 0; i-- {
		now = now.Add(5 * time.Millisecond)
		log.Note(now, []Problem{{Kind: DiskSlow, Channel: fmt.Sprint("c", i)}}, nil)
	}
	log.Note(now.Add(log.Gather), nil, nil)
	if text := out.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, "on 200 channels") || !strings.Contains(text, "c9,c10,") {
		t.Errorf("the log is %s", text)
	}
}

func TestOneCauseIsOneProblem(t *testing.T) {
	const eth2 = "interface eth2"
	for want, symptoms := range map[string][]Problem{
		"lines of interface eth2 are silent": {{Kind: LineSilent, Line: "B", Cause: eth2}, {Kind: LineSilent, Line: "D", Cause: eth2}},
		"no packets from interface eth2":     {{Kind: InterfaceDown, Line: "A", Cause: eth2}, {Kind: NoPackets, Cause: eth2}},
		"request server x is unusable":       {{Kind: Lagging}, {Kind: RequestServer, Cause: "request server x"}},
		"the archive cannot be written":      {{Kind: Gap}, {Kind: Lagging}, {Kind: NotStoring}},
	} {
		n := Node{Now: time.Now()}
		for i := range 200 {
			c := Channel{Name: fmt.Sprint("c", i), Problems: slices.Clone(symptoms)}
			for j := range c.Problems {
				c.Problems[j].Channel = c.Name
			}
			n.Channels = append(n.Channels, c)
		}
		if r := Judge(n); len(r.Problems) != 1 || r.Headline != want+" on 200 channels" {
			t.Errorf("%d problems with the headline %q, want %q", len(r.Problems), r.Headline, want)
		}
		others := []Problem{{Kind: Gap, Channel: "x"}, {Kind: LineSilent, Channel: "x", Line: "B", Cause: "interface eth3"}}
		n.Channels = append(n.Channels, Channel{Name: "x", Problems: others})
		if r := Judge(n); len(r.Problems) != 3 {
			t.Errorf("%q hides another cause", want)
		}
	}
}

func TestACauseThatSpreadsSlowlyIsLoggedOnceAMinute(t *testing.T) {
	var out strings.Builder
	log := Log{To: slog.New(slog.NewTextHandler(&out, nil)), Gather: 2 * time.Second}
	var now moldcast.Instant
	for i := range 200 {
		now = now.Add(time.Second / 2)
		log.Note(now, []Problem{{Kind: RequestServer, Cause: "request server x", Channel: fmt.Sprint("tape", i)}}, nil)
	}
	log.Flush()
	if text := out.String(); strings.Count(text, "\n") != 3 || strings.Count(text, "tape") != 200 {
		t.Errorf("the log is %s", text)
	}
}
