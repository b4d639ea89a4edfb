package store

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file has the methods with which a writer changes the facts of a recording (ledger.Facts). A fact is something that the
// messages cannot show, such as where the session began, which feed it has, or who has sent it.
//
// Each method changes the fact in memory through Recording.update. If the value differs, the write loop stores all facts
// again with a higher revision. So a call that changes nothing writes nothing, and a call after Close is ignored.
// The function that is passed to update reports whether a fact has changed, and so does set, which assigns a value.

// Start records that the session begins at first, unless something lower is
// known. Messages from there on that are not stored are holes.
func (r *Recording) Start(first moldcast.Seq) {
	r.update(func(l *ledger.Ledger) bool {
		isLower := l.Origin() == 0 || first < l.Origin() // The origin is the first known sequence, or 0 if none is known.
		return first != 0 && isLower && set(&l.WantedFrom, first)
	})
}

// JoinAt records that the messages below first precede a late join, so they are no hole. Stored messages stay.
func (r *Recording) JoinAt(first moldcast.Seq) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.WantedFrom, first) })
}

// Expect records that the messages below next exist. Those that are not stored
// are holes, but not lost ones: the durable watermark waits for them.
func (r *Recording) Expect(next moldcast.Seq) {
	r.update(func(l *ledger.Ledger) bool {
		hasBegun := l.Origin() != 0 // Without a first sequence, the holes would have no beginning.
		isNews := next > l.HighWaterMark()
		return hasBegun && isNews && !l.Ended() && set(&l.AnnouncedNext, next)
	})
}

// Withdraw cancels a recorded End of Session that has proved not to come from the sender. Messages above the highest stored
// one (the head) that were only announced no longer count as missing.
func (r *Recording) Withdraw() {
	r.update(func(l *ledger.Ledger) bool {
		changed := l.End != 0 || l.AnnouncedNext != 0
		l.End, l.AnnouncedNext = 0, 0
		l.Settled.Remove(ledger.Onward(l.Head())) // Their recorded loss must not move the durable watermark.
		return changed
	})
}

// Supersede records that the sender continued as another recording without an
// End of Session. A message beyond the head, or an End of Session, cancels it.
func (r *Recording) Supersede(by string) {
	r.update(func(l *ledger.Ledger) bool { return !l.Ended() && set(&l.SupersededBy, by) })
}

// SetLines records the multicast groups of the lines, in order.
func (r *Recording) SetLines(groups []string) {
	r.update(func(l *ledger.Ledger) bool {
		changed := !slices.Equal(l.Groups, groups)
		l.Groups = slices.Clone(groups)
		return changed
	})
}

// SetFeed records the protocol of the packets from which the messages come. Only the first call for a recording counts. So it
// keeps its feed when its holes are filled with messages that were converted from another one.
func (r *Recording) SetFeed(f moldcast.Feed) {
	r.update(func(l *ledger.Ledger) bool { return l.Feed.Name == "" && set(&l.Feed, f) })
}

// SetPeriod records the period in which the recording has begun.
func (r *Recording) SetPeriod(p moldcast.Period) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.Period, p) })
}

// SetCopyOf records of which recording a repair has created this copy.
func (r *Recording) SetCopyOf(origin string) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.CopyOf, origin) })
}

// SetQuiet records the heartbeat interval of a feed that a specification describes (Feed.Spec). Other feeds have a known
// interval, so it then does nothing. Call it after SetFeed.
func (r *Recording) SetQuiet(quiet time.Duration) {
	r.update(func(l *ledger.Ledger) bool { return l.Feed.Spec != "" && set(&l.Quiet, quiet) })
}

// SetCurrent records whether this take answers the requests for its session. A session has several takes if its sender has
// restarted the numbers. A request names no take, so a server must choose one. A new take is current.
func (r *Recording) SetCurrent(current bool) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.NotCurrent, !current) })
}

// AddStaleSender records a sender that the feed has left, so that a later capture or import ignores it too. Only the first 16
// are kept.
func (r *Recording) AddStaleSender(site moldcast.StaleSender) {
	r.update(func(l *ledger.Ledger) bool { return l.AddStaleSender(site) })
}

// AddSeqRegression records that a sender has announced a lower number than is stored, so it may have restarted. A later
// capture or import then also demands a proof that this sender continues the same take.
func (r *Recording) AddSeqRegression(d moldcast.SeqRegression) {
	r.update(func(l *ledger.Ledger) bool { return l.AddSeqRegression(d) })
}

// AddSender records an address that has sent messages. Only the first 16 are kept.
func (r *Recording) AddSender(addr netip.Addr) {
	r.update(func(l *ledger.Ledger) bool { return l.AddSender(addr) })
}

// MarkDeleted records that a user is deleting the recording. The mark takes effect when all its segments are pruned.
func (r *Recording) MarkDeleted() {
	r.update(func(l *ledger.Ledger) bool { return set(&l.Provenance.Deleted, true) })
}

// MarkRedundant records that the recording mixes or repeats takes, and that other recordings hold all its messages.
// From Close on, its legal hold, if it has one, covers those recordings too; see DueHolds.
func (r *Recording) MarkRedundant() {
	r.update(func(l *ledger.Ledger) bool { return set(&l.Provenance.Redundant, true) })
}

// SetProvenance writes what version 1.0 wrote, so that tests can build its recordings.
func (r *Recording) SetProvenance(p moldcast.Provenance) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.Provenance, p) })
}
