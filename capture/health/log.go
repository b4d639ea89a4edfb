package health

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

var levels = map[Severity]slog.Level{Critical: slog.LevelError, Warning: slog.LevelWarn, Notice: slog.LevelWarn}

// Log writes one line for each Group that begins or ends, however many channels it has.
// Channels with one clock may share it.
type Log struct {
	To     *slog.Logger
	Gather time.Duration // how long a change waits for those of other channels

	mu           sync.Mutex
	begun, ended []Problem
	due          moldcast.Instant
}

// Note adds changes, which may be none, and writes the lines that are due.
func (l *Log) Note(now moldcast.Instant, begun, ended []Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.begun)+len(l.ended) == 0 {
		l.due = now.Add(l.Gather)
	}
	l.begun = append(l.begun, begun...)
	l.ended = append(l.ended, ended...)
	if now >= l.due {
		l.write()
	}
}

// Flush writes the lines that still wait.
func (l *Log) Flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.write()
}

func (l *Log) write() {
	for _, g := range Grouped(l.begun) {
		l.about(g).Log(context.Background(), levels[g.Severity], "degraded: "+g.Headline, "what", g.Cases[0].Text, "do", g.Advice)
	}
	for _, g := range Grouped(l.ended) {
		l.about(g).Info("resolved: "+g.Headline, "since", g.Cases[0].Since)
	}
	l.begun, l.ended = nil, nil
}

// about names all channels, so that a search for one finds the line.
func (l *Log) about(g Group) *slog.Logger {
	return l.To.With("kind", g.Kind, "channel", strings.Join(slices.SortedFunc(slices.Values(g.Channels()), CompareNames), ","))
}
