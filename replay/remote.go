package replay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store/span"
)

// This file controls a replay over HTTP.
//
//	GET  /status
//	POST /pause, /resume, /stop
//	POST /speed?x=2                           the speed, or the rate if the replay has one
//	POST /seek?time=T
//	POST /seek?seq=N[&session=NAME]           NAME is required with several recordings
//	POST /step[?packets=N | ?messages=N]      pauses and sends at once
//
// Each answer is a RemoteStatus in JSON. A wrong request gets 400 and one line of text.
// The handler checks no access. Its caller must check passwords, and refuse requests from the web pages of other sites.

const (
	settleTime = 2 * time.Second // the longest wait for the effect of a command
	maxSteps   = 1_000_000       // the most packets or messages of one /step
)

// A remote turns HTTP requests into commands for a Player.
type remote struct {
	player    *Player
	parseTime func(string) (time.Time, error)
	streams   []Stream
}

// Handler returns the handler of all the paths above. parseTime reads the parameter time of a seek.
func Handler(p *Player, parseTime func(string) (time.Time, error)) http.Handler {
	s := &remote{p, parseTime, p.cfg.Streams}
	mux := http.NewServeMux()
	plain := func(do func()) func(url.Values) error {
		return func(url.Values) error { do(); return nil }
	}
	mux.Handle("GET /status", s.endpoint(plain(func() {})))
	mux.Handle("POST /pause", s.endpoint(plain(p.Pause)))
	mux.Handle("POST /resume", s.endpoint(plain(p.Resume)))
	mux.Handle("POST /stop", s.endpoint(plain(p.Quit)))
	mux.Handle("POST /speed", s.endpoint(s.speed, "x"))
	mux.Handle("POST /seek", s.endpoint(s.seek, "seq", "time", "session"))
	mux.Handle("POST /step", s.endpoint(s.step, "packets", "messages"))
	return mux
}

// endpoint runs a command that accepts the named parameters, and answers with the status.
func (s *remote) endpoint(command func(url.Values) error, names ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		values, err := parseQuery(r.URL.RawQuery, names)
		if err == nil {
			err = command(values)
		}
		if err != nil {
			http.Error(w, r.URL.Path[1:]+": "+err.Error(), http.StatusBadRequest)
			return
		}
		if r.Method == http.MethodPost {
			ctx, cancel := context.WithTimeout(r.Context(), settleTime)
			defer cancel()
			_ = s.player.Settled(ctx) // After a timeout, the status shows the progress.
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(StatusOf(s.player))
	}
}

// parseQuery accepts each of the names at most once, and nothing else.
func parseQuery(query string, names []string) (url.Values, error) {
	values, err := url.ParseQuery(query)
	if err != nil {
		return nil, fmt.Errorf("the query cannot be read: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch {
		case len(names) == 0:
			return nil, fmt.Errorf("the parameter %q is unknown; want none", name)
		case !slices.Contains(names, name):
			return nil, fmt.Errorf("the parameter %q is unknown; want %s", name, strings.Join(names, ", "))
		case len(values[name]) > 1:
			return nil, fmt.Errorf("%s is given %d times", name, len(values[name]))
		}
	}
	return values, nil
}

func (s *remote) speed(v url.Values) error {
	least, most := pace.MinSpeed, float64(pace.MaxSpeed)
	unit := "times as fast as recorded"
	if c := s.player.Config().Pace; c.Max {
		return errors.New("the replay is not paced, so its speed cannot be set")
	} else if c.Rate != 0 {
		least, most = pace.MinRate, pace.MaxRate
		unit = c.Unit.String() + " per second"
	}
	x, err := strconv.ParseFloat(v.Get("x"), 64)
	if err != nil || !(x >= least && x <= most) { // This form also rejects NaN.
		return fmt.Errorf("x %q: want %v..%v %s", v.Get("x"), least, most, unit)
	}
	s.player.SetSpeed(x)
	return nil
}

func (s *remote) step(v url.Values) error {
	name, step := "packets", s.player.StepPackets
	switch {
	case len(v) > 1:
		return errors.New("want either packets or messages")
	case len(v) == 0:
		v.Set(name, "1")
	case v.Has("messages"):
		name, step = "messages", s.player.StepMessages
	}
	n, err := strconv.Atoi(v.Get(name))
	if err != nil || n < 1 || n > maxSteps {
		return fmt.Errorf("%s %q: want 1..%d", name, v.Get(name), maxSteps)
	}
	step(n)
	return nil
}

func (s *remote) seek(v url.Values) error {
	switch status := s.player.Status(); {
	case v.Has("seq") == v.Has("time"):
		return errors.New("want seq=N or time=T")
	case status.Ended:
		return errors.New("the replay or its current loop has ended")
	case v.Has("seq"):
		return s.seekSeq(v.Get("session"), v.Get("seq"))
	case v.Has("session"):
		return errors.New("a time applies to all sessions; want session only with seq")
	}
	t, err := s.parseTime(v.Get("time"))
	if err != nil {
		return fmt.Errorf("time %q: %w", v.Get("time"), err)
	}
	s.player.SeekTo(moldcast.StampOf(t))
	return nil
}

// seekSeq seeks to the sequence number in text. session is the name of a recording, or the name under which it is sent.
func (s *remote) seekSeq(session, text string) error {
	var names []string
	index := -1
	for i, stream := range s.streams {
		names = append(names, stream.View.Ref().String())
		isNamed := session == names[i] || session == stream.Session.String()
		isImplied := session == "" && len(s.streams) == 1
		if index < 0 && (isNamed || isImplied) {
			index = i
		}
	}
	if index < 0 {
		return fmt.Errorf("session %q: want one of %s", session, strings.Join(names, ", "))
	}
	stream := s.streams[index]
	n, err := strconv.ParseUint(text, 10, 64)
	seq := moldcast.Seq(n)
	if err != nil || !stream.Range.Contains(seq) {
		return fmt.Errorf("seq %q: want %v, which is the replayed range of %s", text, stream.Range, names[index])
	}
	t, err := span.TimeOf(stream.View, seq)
	if err != nil {
		return fmt.Errorf("no message at or after %d can be read: %w", seq, err)
	}
	s.player.SeekSeq(index, seq, t) // The other streams seek to the time of that message.
	return nil
}
