package repair

import (
	"context"
	"errors"
	"slices"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// SettleStrays ends the doubt about the strays of each recording that q selects, if the takes of its session now hold all their
// bytes. That is the usual fate of a stray: another line delivers the same messages, or they are fetched for a hole. The result
// says whether such a doubt remains.
func SettleStrays(ctx context.Context, a *store.Archive, dial remote.Dialer, q store.Query) (remains bool, _ error) {
	found, err := a.Load(q)
	for _, v := range found.Views {
		doubts := v.Info().Doubts
		i := slices.IndexFunc(doubts, func(d moldcast.Doubt) bool { return d.Reason == moldcast.Strays && d.State == moldcast.Open })
		if i < 0 || v.Activity().IsVoid() {
			continue
		}
		isSettled, failure := settleStraysOf(ctx, dial, v, doubts[i])
		remains = remains || !isSettled
		err = errors.Join(err, failure)
	}
	return remains || err != nil, err
}

func settleStraysOf(ctx context.Context, dial remote.Dialer, v *store.View, d moldcast.Doubt) (isSettled bool, _ error) {
	own := listing.Describe(v)
	own.Add(d.Time)
	near, err := v.Archive().Load(store.Query{Channel: own.Channel, From: own.From - newDay, To: own.To + newDay})
	if err != nil {
		return false, err
	}
	var takes []*listing.Recording
	for _, other := range near.Views {
		if take := listing.Describe(other); haveOneSession(own, take) && !other.Activity().IsVoid() {
			takes = append(takes, take)
		}
	}
	if areHeld, err := allStrays(v, func(m moldcast.ControlPacket) bool { return isHeld(takes, m) }); !areHeld {
		return false, err
	}
	d.State = moldcast.Proved // A later stray has replaced d by a doubt with another time, which stays open.
	err = withWriter(ctx, dial, v, func(_ context.Context, w writer) error {
		w.SettleDoubt(d)
		return nil
	})
	return err == nil, err
}

// allStrays reports whether each stray that v has ever kept is readable, and satisfies a condition.
func allStrays(v *store.View, satisfies func(moldcast.ControlPacket) bool) (bool, error) {
	unread := v.StrayBytes()
	for m, err := range v.Strays().All {
		if err != nil || !satisfies(m) {
			return false, err
		}
		unread -= min(unread, uint64(len(m.Datagram)))
	}
	return unread == 0, nil
}

// lostStraysOf returns the doubts that must outlive v, because they concern strays that cannot be copied.
func lostStraysOf(v *store.View) (lost []moldcast.Doubt) {
	areReadable, _ := allStrays(v, func(moldcast.ControlPacket) bool { return true }) // The copying reports a read error.
	for _, d := range v.Info().Doubts {
		if d.Reason == moldcast.StraysLost || d.Reason == moldcast.Strays && !areReadable {
			d.Reason = moldcast.StraysLost
			lost = append(lost, d)
		}
	}
	return lost
}

// isHeld reports whether one of some takes has the messages of a stray. Only a take within 12 hours counts, because two days may
// begin with the same messages.
func isHeld(takes []*listing.Recording, stray moldcast.ControlPacket) bool {
	return slices.ContainsFunc(takes, func(take *listing.Recording) bool {
		return distance(take, stray.Stamp) < newDay && holds(take, stray.Piece())
	})
}

// settleStrays calls SettleStrays for the recordings of a channel that may have strays of the takes within some time.
func settleStrays(ctx context.Context, a *store.Archive, dial remote.Dialer, channel string, within store.Times) error {
	_, err := SettleStrays(ctx, a, dial, store.Query{Channel: channel, From: within.From - newDay, To: within.To + newDay})
	return err
}
