package arbiter

import "slices"

// Contradicts reports whether a line carries other messages than a line that the current
// take uses. Its packets then keep conflicting, or are recorded as another take.
func (a *Arbiter) Contradicts(line int) bool {
	for _, s := range a.sessions {
		for _, snd := range s.senders {
			live := snd.line == line && snd.take != nil && a.recent(snd.active)
			if live && (snd.conflicts >= confirmPackets || snd.take.runsBeside(s.current)) && s.current.usesOtherLine(line) {
				return true
			}
		}
	}
	return false
}

func (t *Take) usesOtherLine(line int) bool {
	return slices.ContainsFunc(t.session.senders, func(o *sender) bool { return o.line != line && t.followedBy(o) })
}

// runsBeside reports whether t and another take were both received for longer than a heartbeat interval.
func (t *Take) runsBeside(o *Take) bool {
	return t != o && min(t.active, o.active).Sub(max(t.began, o.began)) > t.arbiter.cfg.Heartbeat
}
