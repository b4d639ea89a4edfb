package repair

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// Each restart of the sender begins a new take, which should have exactly one recording. A redundant recording mixes two takes
// or repeats one, so a repair replaces it with one recording for each take. Those are filled from another site ("theirs"),
// which decides which message belongs to which take. A plain copy would lose what only we have:
//
//   - The times and lines of our own packets. So where we have received the same message, our packet is stored instead of
//     theirs.
//   - Our unsequenced packets and strays, which cannot be requested. They are copied into the take of their time.
//
// This file keeps both. It adds methods to three types. A pairing has compared our recordings with theirs: compared has each
// pair, and redundant those of ours that must be replaced. A filler writes one new recording, and takes our packets from its
// pair.originals. A channelSync runs the repair of one channel.

// An original is a redundant recording that may have our own packets of one of their takes.
type original struct {
	recording *listing.Recording
	received  moldcast.Set       // the messages that our own lines have delivered to it
	take      *listing.Recording // theirs, which is being copied
	rivals    []pair             // the comparisons of the recording with the other takes of that site

	cursor *store.Cursor
	unread moldcast.Piece // the rest of the piece that the cursor has returned last
}

// originalsOf returns the originals for one of their recordings. The oldest is first, because a later one may be from an
// imported file.
func (s *pairing) originalsOf(theirs *listing.Recording) (all []*original) {
	for _, p := range s.compared {
		if p.theirs == theirs && slices.Contains(s.redundant, p.ours) {
			rivals := filter(s.compared, func(o pair) bool {
				return o.ours == p.ours && o.theirs != theirs && slices.Contains(s.theirs, o.theirs)
			})
			all = append(all, &original{recording: p.ours, received: listing.Received(p.ours.View), take: theirs, rivals: rivals})
		}
	}
	slices.SortFunc(all, func(a, b *original) int { return a.recording.Ref().Compare(b.recording.Ref()) })
	return all
}

// read returns our piece at the beginning of r. It has no messages if we cannot read them.
func (o *original) read(r moldcast.Range) moldcast.Piece {
	if o.cursor == nil || o.unread.First != r.First {
		o.cursor = o.recording.View.Cursor(r.First)
		o.unread = moldcast.Piece{}
	}
	if o.unread.Msgs.Len() == 0 {
		o.unread, _ = o.cursor.Next() // An error loses nothing, because a damaged recording is never retired.
	}
	return o.unread.Cut(min(o.unread.Msgs.Len(), int(r.Len())))
}

// find returns our packet for the first messages of theirs, and true. If we have none, it returns those first messages of
// theirs, and false. The caller continues with the rest.
func (o *original) find(theirs moldcast.Piece) (_ moldcast.Piece, isOurs bool) {
	r, isReceived := o.received.Cut(theirs.Range())
	if !isReceived {
		return theirs.Cut(int(r.Len())), false
	}
	ours := o.read(r)
	theirs = theirs.Cut(max(ours.Msgs.Len(), 1)) // At least one message, so that the caller advances if ours is unreadable.
	isEqual := bytes.Equal(ours.Msgs.Framed(), theirs.Msgs.Framed())
	wasRequested := ours.Flags&moldcast.Repaired != 0 // Then it has no time of our lines to keep.
	if !isEqual || wasRequested || o.isOfRival(ours) {
		return theirs, false
	}
	return ours, true
}

// isOfRival reports whether our packet belongs to another take that has an equal message under that number. The nearer time
// decides.
func (o *original) isOfRival(ours moldcast.Piece) bool {
	return slices.ContainsFunc(o.rivals, func(rival pair) bool {
		// Equal and Unequal only span the compared messages, so this is not certain.
		mayBeEqual := rival.Equal.Contains(ours.First) && !rival.Unequal.Contains(ours.First)
		return mayBeEqual && distance(rival.theirs, ours.Time) < distance(o.take, ours.Time)
	})
}

// distance returns how long before or after a recording an instant is, or 0.
func distance(r *listing.Recording, at moldcast.Stamp) moldcast.Stamp {
	return max(r.From-at, at-r.To, 0)
}

// appendPreferringOurs stores the messages of a piece that lies in a hole. Where an original has our own packet for them, it
// stores that.
func (f *filler) appendPreferringOurs(theirs moldcast.Piece, hole moldcast.Hole) error {
	for theirs.Msgs.Len() > 0 {
		p, isOurs := theirs, false
		for i := 0; i < len(f.pair.originals) && !isOurs; i++ {
			p, isOurs = f.pair.originals[i].find(p)
		}
		if err := f.appendPiece(p, hole); err != nil {
			return err
		}
		if isOurs {
			f.ownPackets.Add(p.Range())
		}
		theirs.Cut(p.Msgs.Len()) // drops the stored messages
	}
	return nil
}

// hidesOurTimes reports whether r would lose us the times of our own packets. That is so if a capture or an import has begun r
// as a second copy, with other times for messages that a redundant recording has from our lines. A stored message never
// changes, so r must become redundant too, and only a new recording can keep those times.
func (s *pairing) hidesOurTimes(ctx context.Context, r *listing.Recording) bool {
	if isFilledByRepair := sourceOf(r.View, setOf(r.Held).Bounds().First) != ""; isFilledByRepair {
		return false
	}
	// One sample decides: the last message that the original has received on a line.
	return slices.ContainsFunc(s.originalsOf(s.takeOf(r)), func(o *original) bool {
		last, _ := listing.LastReceived(ctx, o.recording.View, math.MaxUint64) // as in read, an error loses nothing
		stored := pieceAt(r.View, last.First)
		if stored.Msgs.Len() == 0 || stored.Time == last.Time {
			return false
		}
		_, isOurs := o.find(stored)
		return isOurs
	})
}

// takesBeside returns our recordings that may replace a redundant one: those of its session that overlap it in time, or are less
// than newDay apart from it (a negative overlap is a pause). After a longer pause, equal messages may be of another day.
func (s *pairing) takesBeside(redundant *listing.Recording) []*listing.Recording {
	return filter(s.ours, func(r *listing.Recording) bool {
		return haveOneSession(r, redundant) && overlap(r, redundant) > -newDay
	})
}

// copyUnsequenced stores each unsequenced packet and each stray of a redundant recording in the take of its time, unless that has
// it already. No source sends such packets. What is known of the lost ones moves too, because they fail the date.
func (c *channelSync) copyUnsequenced(ctx context.Context, redundant *listing.Recording) error {
	takes, info := c.pairing.takesBeside(redundant), redundant.View.Info()
	lostStrays := lostStraysOf(redundant.View)
	if info.Unsequenced+info.UnsequencedLost+info.Strays == 0 && len(lostStrays) == 0 {
		return nil
	}
	nearest := func(at moldcast.Stamp) *listing.Recording {
		return slices.MinFunc(takes, func(a, b *listing.Recording) int { return cmp.Compare(distance(a, at), distance(b, at)) })
	}
	for _, take := range takes {
		err := withWriter(ctx, c.Dial, take.View, func(ctx context.Context, w writer) error {
			lost, highest := w.View().Info().UnsequencedLost, w.View().Extent().Next
			if lost < info.UnsequencedLost && overlap(take, redundant) >= 0 {
				w.AddLostUnsequenced(info.UnsequencedLost - lost)
			}
			for _, d := range lostStrays {
				if nearest(d.Time) == take && !hasSettled(w.View(), d) {
					w.AddDoubt(d)
				}
			}
			stored, err := countUnsequenced(takes) // An earlier attempt may have stored some.
			if err != nil {
				return err
			}
			return eachUnsequenced(redundant.View, func(m moldcast.ControlPacket, key uint64) error {
				isPlaced := m.Kind == moldcast.Stray && isHeld(takes, m)
				if nearest(m.Stamp) != take || isPlaced {
					return nil
				}
				if stored[key] > 0 { // Equal packets may repeat, so each stored one accounts for only one.
					stored[key]--
					return nil
				}
				if m.Kind == moldcast.Unsequenced {
					m.Next = min(m.Next, highest) // Its position must lie within this take.
				}
				return addUnsequenced(ctx, w, c.Archive, m)
			})
		})
		if err != nil {
			return fmt.Errorf("the unsequenced packets of %v are not copied to %v: %w", redundant.Ref(), take.Ref(), err)
		}
	}
	return nil
}

// addUnsequenced waits for room, because a recording counts a refused packet as lost.
func addUnsequenced(ctx context.Context, w writer, a *store.Archive, m moldcast.ControlPacket) error {
	if err := a.AwaitRoom(ctx); err != nil {
		return err
	}
	if err := a.Health().Err; err != nil {
		return err
	}
	w.AddControl(m)
	return nil
}

// countUnsequenced counts the packets with each key that some takes have stored.
func countUnsequenced(takes []*listing.Recording) (map[uint64]int, error) {
	counts := map[uint64]int{}
	for _, take := range takes {
		err := eachUnsequenced(take.View, func(_ moldcast.ControlPacket, key uint64) error {
			counts[key]++
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return counts, nil
}

var datagramSeed = maphash.MakeSeed()

// eachUnsequenced passes each unsequenced packet and each stray to use, with a key that is equal for equal datagrams with equal times.
// As in an import, each line and each site counts as its own packet, because a venue repeats such datagrams.
func eachUnsequenced(v *store.View, use func(m moldcast.ControlPacket, key uint64) error) error {
	for _, cursor := range []*store.ControlCursor{v.Controls(0), v.Strays()} {
		for m, err := range cursor.All {
			if err == nil && (m.Kind == moldcast.Unsequenced || m.Kind == moldcast.Stray) {
				err = use(m, maphash.Bytes(datagramSeed, m.Datagram)^uint64(m.Stamp))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
