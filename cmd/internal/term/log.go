package term

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lmittmann/tint"
)

// Logger returns a logger that writes JSON or text to q. If a message repeats more
// than three times in a minute, the rest becomes one line with a count at the end
// of that minute. The function flush writes the pending counts at once.
func (q *Stderr) Logger(json bool, level slog.Level) (log *slog.Logger, flush func()) {
	q.SetLog(json, level)
	all := &repeats{minutes: map[string]*minute{}}
	const asText, asJSON = false, true
	either := eitherFormat{&q.isJSON, q.newHandler(q, asText, &q.level), q.newHandler(q, asJSON, &q.level)}
	return slog.New(repeatFilter{Handler: either, repeats: all}), all.flush
}

// SetLog changes the format and the level of all loggers of q, also of those that are in use.
func (q *Stderr) SetLog(json bool, level slog.Level) {
	// The notice about dropped lines bypasses the queue of q, so it has its own logger.
	q.notice.Store(slog.New(q.newHandler(q.out, json, level)))
	q.isJSON.Store(json)
	q.level.Set(level)
}

// SetCommandFlags makes all loggers of q add flags to the commands that their lines recommend; see AddToCommands.
func (q *Stderr) SetCommandFlags(flags string) { q.flags.Store(&flags) }

// eitherFormat is a slog.Handler that writes text or JSON. It holds both handlers, because a reload can change the format
// of loggers that are in use.
type eitherFormat struct {
	isJSON     *atomic.Bool
	text, json slog.Handler
}

func (h eitherFormat) Enabled(ctx context.Context, level slog.Level) bool {
	return h.text.Enabled(ctx, level)
}

func (h eitherFormat) Handle(ctx context.Context, r slog.Record) error {
	if h.isJSON.Load() {
		return h.json.Handle(ctx, r)
	}
	return h.text.Handle(ctx, r)
}

func (h eitherFormat) WithAttrs(attrs []slog.Attr) slog.Handler {
	return eitherFormat{h.isJSON, h.text.WithAttrs(slices.Clone(attrs)), h.json.WithAttrs(attrs)}
}

func (h eitherFormat) WithGroup(name string) slog.Handler {
	return eitherFormat{h.isJSON, h.text.WithGroup(name), h.json.WithGroup(name)}
}

func (q *Stderr) newHandler(w io.Writer, json bool, level slog.Leveler) slog.Handler {
	switch {
	case json:
		replace := func(_ []string, a slog.Attr) slog.Attr { return inSeconds(q.finishText(a)) }
		return slog.NewJSONHandler(PlainJSON(w), &slog.HandlerOptions{Level: level, ReplaceAttr: replace})
	case IsTerminal(w):
		replace := func(_ []string, a slog.Attr) slog.Attr { return forTerminal(q.finishText(a)) }
		return tint.NewTextHandler(w, &tint.Options{Level: level, ReplaceAttr: replace, TimeFormat: time.TimeOnly})
	}
	replace := func(_ []string, a slog.Attr) slog.Attr { return q.finishText(a) }
	return slog.NewTextHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: replace})
}

// finishText reduces an error to its message, because the errors of the database Pebble would print a stack trace. It then
// completes the commands that a text recommends.
func (q *Stderr) finishText(a slog.Attr) slog.Attr {
	if err, ok := a.Value.Any().(error); ok {
		a.Value = slog.StringValue(err.Error())
	}
	if flags := q.flags.Load(); flags != nil && a.Value.Kind() == slog.KindString {
		a.Value = slog.StringValue(AddToCommands(a.Value.String(), *flags))
	}
	return a
}

// forTerminal escapes the control characters in the message and in all texts, because tint passes escape sequences on.
// The level keeps its type, so that tint can colour it.
func forTerminal(a slog.Attr) slog.Attr {
	_, isLevel := a.Value.Any().(slog.Level)
	if kind := a.Value.Kind(); kind == slog.KindString || kind == slog.KindAny && !isLevel {
		// tint would even turn the four characters \x1b into an escape character.
		a.Value = slog.StringValue(strings.ReplaceAll(Plain(a.Value.String()), `\x1b`, `\033`))
	}
	return a
}

// inSeconds gives durations the unit that they have in all other JSON.
func inSeconds(a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindDuration {
		a.Value = slog.Float64Value(a.Value.Duration().Seconds())
	}
	return a
}

const (
	repeatsLogged = 3    // in a minute
	maxCounted    = 4096 // different messages; others are logged each time
)

// subjects are the attributes that make a message a different one. Otherwise the
// failure of a fourth channel would be hidden as a repeat.
var subjects = []string{"channel", "session", "recording", "line", "interface", "file"}

// repeatFilter keeps a lasting fault from filling the log. It passes the first repeats of each message to its Handler, and
// counts the others.
type repeatFilter struct {
	slog.Handler
	*repeats
	scope string // the attributes of the logger, so that each channel has its own count
}

// repeats has the counts that all loggers of one Logger call share, by scope, message and subjects.
type repeats struct {
	mu      sync.Mutex
	minutes map[string]*minute
}

// A minute begins with the first occurrence of a message.
type minute struct {
	count   int
	newest  slog.Record
	handler slog.Handler
	timer   *time.Timer
}

func (f repeatFilter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return repeatFilter{f.Handler.WithAttrs(attrs), f.repeats, fmt.Sprint(f.scope, attrs)}
}

func (f repeatFilter) Handle(ctx context.Context, r slog.Record) error {
	if r.Level > slog.LevelDebug && f.count(r) > repeatsLogged {
		return nil
	}
	return f.Handler.Handle(ctx, r)
}

// count returns how often the message has occurred in its current minute.
func (f repeatFilter) count(r slog.Record) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := f.scope + r.Message
	r.Attrs(func(a slog.Attr) bool {
		if slices.Contains(subjects, a.Key) {
			key += " " + a.String()
		}
		return true
	})
	m := f.minutes[key]
	if m == nil {
		if len(f.minutes) == maxCounted {
			return 1 // The table is full, so the message passes as if it were the first.
		}
		m = &minute{handler: f.Handler, timer: time.AfterFunc(time.Minute, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.endMinute(key)
		})}
		f.minutes[key] = m
	}
	m.count++
	m.newest = r.Clone()
	return m.count
}

// endMinute logs the newest repeat with the number of lines that it stands for. The caller holds mu.
func (r *repeats) endMinute(key string) {
	m := r.minutes[key]
	if m == nil {
		return
	}
	delete(r.minutes, key)
	m.timer.Stop()
	if m.count > repeatsLogged {
		m.newest.Add("repeated", m.count-repeatsLogged)
		_ = m.handler.Handle(context.Background(), m.newest) // Stderr counts its own failures.
	}
}

func (r *repeats) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key := range r.minutes {
		r.endMinute(key)
	}
}
