package cli

import (
	"errors"
	"slices"

	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/store"
)

// selectStreams returns the named recordings with their names, lines and ranges.
func (e *env) selectStreams(a *store.Archive, f *replayFlags, names []string) ([]replay.Stream, error) {
	refs, err := a.Select(e.zone.Now(), names...)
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
		streams[i] = replay.Stream{Session: ref.Session, View: view, Range: view.Extent()}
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
	if streams, err = e.narrowStreams(streams, f.RangeFlags); err != nil {
		return nil, err
	}
	if err := replay.CheckNames(streams, e.cfg.RetransmitListen != ""); err != nil {
		return nil, usagef("%v; give each its own name with --as-session", err)
	}
	return streams, nil
}

// narrowStreams applies the range flags. It drops the streams that they leave empty.
func (e *env) narrowStreams(streams []replay.Stream, f RangeFlags) ([]replay.Stream, error) {
	// A time of day must mean the same instant in all recordings.
	if len(streams) > 1 {
		first, last, _ := replay.SpanOf(streams)
		if f.FromTime.IsSet() {
			first = f.FromTime.From(first, last, e.zone.Now())
			f.FromTime = f.FromTime.FixedAt(first)
		}
		if f.ToTime.IsSet() {
			f.ToTime = f.ToTime.FixedAt(f.ToTime.Until(first, last, e.zone.Now()))
		}
	}
	var empty []error
	for i := range streams {
		s := &streams[i]
		e.warnPartial(s.View.Info())
		want, err := e.selectRange(f, s.View)
		switch {
		case errors.Is(err, errNothingSelected):
			empty, s.View = append(empty, err), nil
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
