package cli

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/store"
)

// selectStreams returns the named recordings with their names, lines and ranges.
func (e *env) selectStreams(a *store.Archive, f *replayFlags, names []string) ([]replay.Stream, error) {
	refs, err := when.Select(a, e.zone.Now(), names...)
	if err != nil {
		return nil, err
	}
	e.noteSelected(a, names, refs...)
	if n := len(f.AsSession); n != 0 && n != len(refs) {
		return nil, usagef("--as-session: want one name for each recording (%d), not %d", len(refs), n)
	}
	streams := make([]replay.Stream, len(refs))
	for i, ref := range refs {
		view, err := a.View(ref)
		if err != nil {
			return nil, err
		}
		streams[i] = replay.Stream{Session: ref.Session, View: view, Range: view.Extent(), Convert: f.As != ""}
		if needs := e.needsMoldUDP64(f); needs != "" && streams[i].Native() {
			return nil, usagef("%s needs MoldUDP64, but %v is of the feed %s; add --as moldudp64", needs, ref, view.Feed().Name)
		}
	}
	for i, name := range f.AsSession {
		if _, err := replay.LoopSession(name, 1, f.Loop); err != nil {
			return nil, usagef("--as-session and --loop: %v", err)
		}
		streams[i].Session = name
	}
	if err := replay.AddLine(streams, f.Group); err != nil {
		return nil, usagef("--group: %v", err)
	}
	if len(f.LineB) > 0 {
		if err := replay.AddLine(streams, f.LineB); err != nil {
			return nil, usagef("--line-b: %v", err)
		}
	}
	streams, err = e.narrowStreams(streams, f.RangeFlags)
	if err != nil {
		return nil, err
	}
	if f.AsReceived {
		return linesAsReceived(a, streams)
	}
	if err := replay.CheckNames(streams, e.cfg.RetransmitListen != ""); err != nil {
		return nil, usagef("%v; give each its own name with --as-session, or its own --group", err)
	}
	return streams, nil
}

func linesAsReceived(a *store.Archive, streams []replay.Stream) ([]replay.Stream, error) {
	lines, err := replay.AsReceived(a, streams)
	switch {
	case errors.Is(err, replay.ErrNoCopies):
		return nil, fmt.Errorf("--as-received: %w; `capture --set record_lines=true` records them", err)
	case errors.Is(err, replay.ErrNoAddress):
		return nil, usagef("--as-received: %v; add --line-b for line B, or replay one line without --as-received", err)
	}
	return lines, err
}

// narrowStreams applies the range flags. It drops the streams that they leave empty.
func (e *env) narrowStreams(streams []replay.Stream, f RangeFlags) ([]replay.Stream, error) {
	// A time of day must mean the same instant in all recordings.
	var since, until moldcast.Stamp
	if f.FromTime.IsSet() || f.ToTime.IsSet() {
		first, last, _ := replay.SpanOf(streams)
		if f.FromTime.IsSet() {
			first = f.FromTime.From(first, last, e.zone.Now())
			f.FromTime = f.FromTime.FixedAt(first)
			since = moldcast.StampOf(first)
		}
		if f.ToTime.IsSet() {
			last = f.ToTime.Until(first, last, e.zone.Now())
			f.ToTime = f.ToTime.FixedAt(last)
			until = moldcast.StampOf(last)
		}
	}
	var empty []error
	for i := range streams {
		s := &streams[i]
		e.warnPartial(s.View.Info())
		s.Since, s.Until = since, until
		selectsNumbers := f.FromSeq != 0 || f.ToSeq != 0
		if s.Native() && s.Range.Empty() && !selectsNumbers {
			continue // It has only packets without numbers.
		}
		want, err := e.selectRange(f, s.View)
		switch {
		case errors.Is(err, errNothingSelected):
			empty = append(empty, err)
			s.View = nil
		case err != nil:
			return nil, err
		case want.First < s.Range.First:
			e.notef("moldtape: %v begins at %d, so the replay begins there", s.View.Ref(), s.Range.First)
		}
		s.Range = s.Range.Intersect(want)
	}
	if len(empty) == len(streams) {
		return nil, errors.Join(empty...)
	}
	for _, err := range empty {
		e.notef("moldtape: %v", err)
	}
	return slices.DeleteFunc(streams, func(s replay.Stream) bool { return s.View == nil }), nil
}

// needsMoldUDP64 names a given option that works only with MoldUDP64 packets, if any.
func (e *env) needsMoldUDP64(f *replayFlags) string {
	switch {
	case f.Loop > 1:
		return "--loop"
	case len(f.AsSession) > 0:
		return "--as-session"
	case e.cfg.Packets == "repack":
		return "packets=repack"
	}
	return ""
}
