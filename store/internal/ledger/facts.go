package ledger

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Facts are what is known about a whole recording, and cannot be derived from its messages.
//
// Stored notes never change, so a writer that changes a fact raises the Revision and stores all facts again. Each journal and
// segment of the recording also gets a copy. A reader passes all copies to Update, in any order, and the highest revision
// counts. The JSON names are part of the frozen format, so some differ from the names of the fields.
type Facts struct {
	Revision uint64 `json:"revision"`

	// These are the bounds of the recording that its stored messages do not show. Each is 0 if it is unknown.
	WantedFrom    moldcast.Seq `json:"start,omitempty"` // the first wanted message; absent ones from here on are holes
	AnnouncedNext moldcast.Seq `json:"known,omitempty"` // one past the highest announced, lost or refused message
	End           moldcast.Seq `json:"end,omitempty"`   // one past the last message, according to the End of Session

	// SupersededBy names the recording as which the sender has continued without an End of Session.
	SupersededBy string `json:"superseded_by,omitempty"`

	Groups     []string      `json:"groups,omitempty"` // the address and port of each line
	Feed       moldcast.Feed `json:"feed,omitzero"`
	NotCurrent bool          `json:"not_current,omitempty"` // another recording of the session answers requests
	Refused    moldcast.Seq  `json:"refused,omitempty"`     // one past the highest message that the disk could not take
	Doubts     Doubts        `json:"doubts,omitempty"`      // possible restarts of the sender, and losses of unknown size

	// RefusedTime is the time of the last message that the disk could not take, or of a refused packet that has announced one.
	// It gives that loss a date even if nothing else was stored.
	RefusedTime moldcast.Stamp `json:"refused_time,omitempty"`

	// Period is that of its first packet. Older recordings lack it.
	Period moldcast.Period `json:"period,omitzero"`

	// StrayBytes counts the framed bytes of all strays that were ever kept. A reader that finds fewer knows that some are lost.
	StrayBytes uint64 `json:"stray_bytes,omitempty"`

	// CopyOf is set if a repair has created the recording. It names the original, also in a copy of a copy.
	CopyOf string `json:"copy_of,omitempty"`

	// Skew is the stored time of the highest captured message minus the host's time of its arrival. The two differ if a
	// network card or a switch supplies the stored times.
	Skew moldcast.Stamp `json:"skew_ns,omitempty"`

	// Quiet is the heartbeat interval of a feed whose format the user has described (the key "quiet" in Feed.Spec). Feed is
	// set only once, but the interval may change during a recording, so it is kept apart.
	Quiet time.Duration `json:"quiet_ns,omitempty"`

	Senders        []netip.Addr             `json:"senders,omitempty"`   // the addresses that have sent messages
	StaleSenders   []moldcast.StaleSender   `json:"old_sites,omitempty"` // addresses that the feed has left, and that captures ignore
	SeqRegressions []moldcast.SeqRegression `json:"denials,omitempty"`   // senders that have announced less than was stored
	Provenance     moldcast.Provenance      `json:"provenance,omitzero"`
}

// maxListed bounds each list of senders in the Facts, because each change stores all of them again.
const maxListed = 16

// AddSender adds an address that has sent messages, and reports whether it is new.
// Only the first 16 are kept.
func (f *Facts) AddSender(addr netip.Addr) bool {
	return addr.IsValid() && addBounded(&f.Senders, addr)
}

// AddStaleSender adds a stale sender, and reports whether it is new. Only the first 16 are kept.
func (f *Facts) AddStaleSender(site moldcast.StaleSender) bool {
	return addBounded(&f.StaleSenders, site)
}

// AddSeqRegression adds a sender that has announced less than was stored, and reports whether that is new. It removes the
// entries that were made at a lower Head (one past the highest stored message), because later messages have settled them.
func (f *Facts) AddSeqRegression(d moldcast.SeqRegression) bool {
	if slices.Contains(f.SeqRegressions, d) { // A repeated heartbeat must not allocate.
		return false
	}
	isSettled := func(o moldcast.SeqRegression) bool { return o.Head < d.Head }
	f.SeqRegressions = slices.DeleteFunc(slices.Clone(f.SeqRegressions), isSettled) // A copy of the facts may share the list.
	return addBounded(&f.SeqRegressions, d)
}

func addEach[T any](list []T, add func(T) bool) {
	for _, v := range list {
		add(v)
	}
}

// addBounded appends v unless the list has it already or is full, and reports whether it has done so.
func addBounded[T comparable](list *[]T, v T) bool {
	isNew := len(*list) < maxListed && !slices.Contains(*list, v)
	if isNew {
		*list = append(slices.Clip(*list), v) // A copy of the facts may share the list.
	}
	return isNew
}

// Merge adds what another copy knows about the same recording, whatever its revision is. It never narrows the bounds, so it cannot
// hide a hole.
func (f *Facts) Merge(o Facts) {
	f.WantedFrom = moldcast.MinNonZero(f.WantedFrom, o.WantedFrom)
	f.AnnouncedNext = max(f.AnnouncedNext, o.AnnouncedNext)
	f.End = max(f.End, o.End)
	f.Refused = max(f.Refused, o.Refused)
	f.RefusedTime = max(f.RefusedTime, o.RefusedTime)
	f.StrayBytes = max(f.StrayBytes, o.StrayBytes)
	f.Doubts = f.Doubts.Merge(o.Doubts)
	f.SupersededBy = cmp.Or(f.SupersededBy, o.SupersededBy)
	f.CopyOf = cmp.Or(f.CopyOf, o.CopyOf)
	f.Period = cmp.Or(f.Period, o.Period)
	f.Feed = cmp.Or(f.Feed, o.Feed)
	f.Quiet = max(f.Quiet, o.Quiet)
	f.Skew = cmp.Or(f.Skew, o.Skew)
	f.Provenance = cmp.Or(f.Provenance, o.Provenance)
	f.NotCurrent = f.NotCurrent || o.NotCurrent
	addEach(o.Senders, f.AddSender)
	addEach(o.StaleSenders, f.AddStaleSender)
	addEach(o.SeqRegressions, f.AddSeqRegression)
	if f.Groups == nil {
		f.Groups = o.Groups
	}
}

// Update applies another stored copy of the facts. A higher revision replaces f, and a lower one is ignored.
//
// Two copies of one revision can differ: if the record with the facts is damaged, their bounds are restored from the journal's
// header (its slot). Neither copy may erase the other, so they are merged.
func (f *Facts) Update(o Facts) {
	switch {
	case o.Revision > f.Revision:
		*f = o
	case o.Revision == f.Revision:
		f.Merge(o)
	}
}
