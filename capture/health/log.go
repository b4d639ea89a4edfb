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

// Log writes the beginnings and ends of problems to the log. One cause, such as a dead interface, may hit hundreds of channels.
// So a change waits for those of other channels, and the problems with one cause get one line. After that line the cause is
// paused for spreadTime: channels that notice it later are collected for a single further line. Channels with one clock may
// share a Log.
type Log struct {
	To     *slog.Logger
	Gather time.Duration // how long a change waits for those of other channels

	mu           sync.Mutex
	begun, ended []Problem               // are not written yet
	due          moldcast.Instant        // when they are written
	paused       map[Problem]*causePause // the paused causes, by Problem.origin
}

// spreadTime is the pause between two lines about one cause. Each channel notices a dead server only at its next gap.
const spreadTime = time.Minute

// A causePause has the problems that have begun since the last line about their cause.
type causePause struct {
	until moldcast.Instant
	later []Problem
}

// SetGather changes Gather while l is in use.
func (l *Log) SetGather(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Gather = d
}

// Note adds changes, which may be none, and writes the lines that are due.
func (l *Log) Note(now moldcast.Instant, begun, ended []Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.begun)+len(l.ended) == 0 {
		l.due = now.Add(l.Gather) // Nothing waits, so the wait begins with these changes.
	}
	for _, p := range begun {
		if s := l.paused[p.origin()]; s != nil {
			s.later = append(s.later, p)
		} else {
			l.begun = append(l.begun, p)
		}
	}
	for origin, s := range l.paused {
		if now >= s.until {
			l.endPause(origin)
		}
	}
	l.ended = append(l.ended, ended...)
	if now >= l.due {
		l.write()
	}
}

// origin returns only the kind and the cause of p, which the problems of many channels may share.
func (p Problem) origin() Problem { return Problem{Kind: p.Kind, Cause: p.Cause} }

// endPause ends the pause of a cause, and queues the problems that it has held back.
func (l *Log) endPause(origin Problem) {
	if s := l.paused[origin]; s != nil {
		l.begun = append(l.begun, s.later...)
		delete(l.paused, origin)
	}
}

// updatePauses begins a pause for each cause whose beginning is about to be written. It ends the pause of each cause whose end is
// about to be written, so that the problems held back are logged as degraded before they are logged as resolved.
func (l *Log) updatePauses() {
	if l.paused == nil {
		l.paused = map[Problem]*causePause{}
	}
	for _, p := range l.begun {
		if p.Cause != "" {
			l.paused[p.origin()] = &causePause{until: l.due.Add(spreadTime)}
		}
	}
	for _, p := range l.ended {
		l.endPause(p.origin())
	}
}

// Flush writes the lines that still wait.
func (l *Log) Flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for origin := range l.paused {
		l.endPause(origin)
	}
	l.write()
}

// write logs all queued changes. A line about a cause begins or ends its pause, so write updates the pauses too.
func (l *Log) write() {
	l.updatePauses()
	for _, g := range Grouped(l.begun) {
		l.about(g).Log(context.Background(), levels[g.Severity], "degraded: "+g.Headline, "what", g.Cases[0].Text, "do", g.Advice)
	}
	for _, g := range Grouped(l.ended) {
		l.about(g).Info("resolved: "+g.Headline, "since", g.Cases[0].Since)
	}
	l.begun, l.ended = nil, nil
}

// about returns a logger that names all channels of g, so that a search for one of them finds the line.
func (l *Log) about(g Group) *slog.Logger {
	return l.To.With("kind", g.Kind, "channel", strings.Join(slices.SortedFunc(slices.Values(g.Channels()), CompareNames), ","))
}
