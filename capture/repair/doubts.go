package repair

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// This file keeps a copy from being better than its source. A doubt records that the sender may have restarted, or that packets
// may be lost. If a source of repairs doubts its own messages, our copy of them must be in doubt too.
// Otherwise copying would turn an unverified recording into a complete one.
//
// Most doubts arrive together with the messages that they concern (answers.go). Two kinds cannot, and the source lists them as
// Inherited. A loss of unknown size lies after the last message. And a conflict, in which a sender has repeated numbers with
// other bytes, concerns messages that another site may have copied already:
//
//	site 1    stores 1..100          a standby repeats 3..5 with other bytes
//	site 2                 copies 1..100                                      inherits the conflict, and cannot settle it
//
// A filler completes our recording (f.w) from one source after another. f.held has all our messages. Of the current source f.src,
// f.added has those that it has supplied in this repair, and f.confirmed the stored ones that it has too, with equal bytes.
//
// A site is another moldtape archive or node. It lists its recordings with their doubts, which a venue's server does not.

// inheritDoubts stores the doubts of the current source that concern what we have copied from it, now or earlier.
func (f *filler) inheritDoubts() {
	theirs := f.listedSource()
	hasCommonMessage := f.confirmed.Len() > 0
	if theirs == nil || !hasCommonMessage {
		return
	}
	for _, d := range theirs.Inherited {
		if f.concernsOurCopy(d) && !hasSettled(f.w.View(), d) {
			d.State = moldcast.Open // Each archive needs its own acceptance, in its own audit log.
			f.w.AddDoubt(d)
		}
	}
}

// concernsOurCopy reports whether a doubt of the source applies to our recording. A conflict does if we have copied one of its
// outermost messages. A loss does if our last message is from that source, and we know nothing of what followed it.
// Strays do if we have copied the message before them, because our own lines would otherwise have delivered them too.
func (f *filler) concernsOurCopy(d moldcast.Doubt) bool {
	v := f.w.View()
	if isConflict := d.IsDiscontinuity(); isConflict {
		return slices.ContainsFunc(conflictingMessages(d), f.isCopied)
	}
	if d.ConcernsStrays() {
		return f.isCopied(min(d.Range.First, f.held.Bounds().Next) - 1)
	}
	_, hasEnded := v.Ended()
	knowsMore := hasEnded || v.Extent().Next > d.Range.First || v.PacketTimes().To > d.Time
	return !knowsMore && f.added.Contains(f.held.Bounds().Next-1)
}

// conflictingMessages returns the first and the last message of a conflict. A doubt spans both sides of a possible restart, so
// its range begins with the undisputed message before them: the conflict in 3..5 has the range 2..5, and the result is 3 and 5.
func conflictingMessages(d moldcast.Doubt) []moldcast.Seq {
	last := d.Range.Next - 1
	return []moldcast.Seq{min(d.Range.First+1, last), last}
}

// isCopied reports whether the current source has supplied our message q.
func (f *filler) isCopied(q moldcast.Seq) bool {
	v := f.w.View()
	if f.added.Contains(q) {
		// This repair has stored q. But if it replaces a recording that mixes two runs of the sender (split.go), it prefers the
		// packets that we had received in that recording. Those are in f.ownPackets, and are no copies.
		return !f.ownPackets.Contains(q)
	}
	if own := listing.Received(v); own.Contains(q) {
		// Our capture has stored q, and does not record who has answered its requests. If it has no request server, each
		// requested message is from a peer.
		return f.hasOnlyPeers && pieceAt(v, q).Flags&moldcast.Repaired != 0
	}
	return sourceOf(v, q) == f.src.Name()
}

// sourceOf returns from where a repair has fetched the message q, or "".
func sourceOf(v *store.View, q moldcast.Seq) (source string) {
	for file := range v.Files() {
		for _, fill := range file.Fills {
			if fill.Seqs().Contains(q) {
				source = fill.Source
			}
		}
	}
	return source
}

// hasSettled reports whether we have inherited d before, and another source or a person has ended it.
func hasSettled(v *store.View, d moldcast.Doubt) bool {
	settles := func(o moldcast.Doubt) bool {
		return o.State != moldcast.Open && o.Reason == d.Reason && o.Range.Includes(d.Range)
	}
	for file := range v.Files() {
		if file.Facts != nil && slices.ContainsFunc(file.Facts.Doubts, settles) {
			return true
		}
	}
	return false
}

// isIndependentOf reports whether the equal messages of the current source can settle one of our doubts. For a conflict,
// another site must have received them on its own lines, because a mere copy may stem from the disputed packets. A server that
// does not list its recordings is assumed to be the venue's, and so is independent.
func (f *filler) isIndependentOf(ctx context.Context, d moldcast.Doubt) bool {
	sites := sitesOf(f.src) // for each site behind the source, a function that looks up what its own lines have delivered
	if d.Reason != moldcast.Conflict || len(sites) == 0 {
		return true
	}
	// If the sender has continued after its End of Session at message 100, the conflict is 100..101. But 101 is not part of the
	// ended recording at any site, so requiring it would keep the doubt open forever.
	d.Range = d.Range.Intersect(f.w.View().Extent())
	for _, lastReceived := range sites {
		isOnlyACopy := func(q moldcast.Seq) bool {
			// This finds what the site's own lines have last delivered below q+1. After an error, q counts as not received.
			seen, _ := lastReceived(ctx, q+1)
			hasReceivedIt := seen.First == q
			return !hasReceivedIt || f.isOurPacket(seen)
		}
		if !slices.ContainsFunc(conflictingMessages(d), isOnlyACopy) {
			return true
		}
	}
	return false
}

// isOurPacket reports whether the source's packet is only a copy of ours, as in our own backup. It must have exactly our time.
// If a capture has written our recording, that suffices, because two captures never measure the same nanosecond. But two
// imported files may have equal times. So for an imported recording, the source must also have our archive's random ID, which a
// backup shares. The ID is not always required, because a restore changes it.
func (f *filler) isOurPacket(seen store.Observation) bool {
	v := f.w.View()
	received, ours := listing.Received(v), pieceAt(v, seen.First)
	hasOurTime := received.Contains(seen.First) && ours.Flags&moldcast.Repaired == 0 && ours.Time == seen.Time
	archive, isArchive := f.src.(*archiveSource)
	hasOurID := isArchive && listing.SiteOf(archive.View.Archive()) == listing.SiteOf(v.Archive())
	return hasOurTime && (hasOurID || slices.ContainsFunc(slices.Collect(v.Files()), store.File.IsCaptured))
}
