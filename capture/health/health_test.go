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
