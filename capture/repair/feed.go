package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/store/listing"
)

// A FeedCheck keeps a capture from copying another feed that a peer records under the name of our channel.
// A name and a framing do not show the feed. A common multicast group does, or a common message on some day.
type FeedCheck struct {
	// Groups are known to carry our feed. The caller sets those of our lines, such as "239.1.1.1:26400". The check adds each
	// group on which the peer has received one of our messages, because a venue may use other groups for each site.
	Groups []string
}

// An OtherFeedError means that a FeedCheck has refused a recording.
type OtherFeedError struct {
	Site      string
	Recording *listing.Recording
}

func (e *OtherFeedError) Error() string {
	return fmt.Sprintf("%v is not copied from %s, because it may be another feed: it was received on %s, and no common group or message shows that this is our channel",
		e.Recording.Ref(), e.Site, cmp.Or(brief.List(e.Recording.Lines, 4, ", "), "unknown groups"))
}

// groupsOf returns the groups of r. A recording without lines, such as an imported file of messages, has one empty group.
func groupsOf(r *listing.Recording) []string {
	if len(r.Lines) == 0 {
		return []string{""}
	}
	return r.Lines
}

// refuses reports whether none of the groups of r is known to carry our feed.
func (f *FeedCheck) refuses(r *listing.Recording) bool {
	return !slices.ContainsFunc(groupsOf(r), func(group string) bool { return slices.Contains(f.Groups, group) })
}

// learnFrom adds the groups of each of the peer's recordings that has messages in common with one of ours. A pairing holds the
// recordings of both sites for some period, ours and theirs, and the results of comparing them.
func (f *FeedCheck) learnFrom(found *pairing) {
	for _, p := range found.pairs {
		if p.IsSameTake() && f.refuses(p.theirs) {
			f.Groups = append(f.Groups, groupsOf(p.theirs)...)
		}
	}
}

// refuseOtherFeeds removes from the pairing what the FeedCheck refuses. It fails if something would have been copied.
//
// A channelSync copies one channel from a peer (c.site), for the period of c.query. c.pairing has the recordings of both sites, and
// nothing that is removed from it is copied. c.Feed is nil if no check is wanted.
func (c *channelSync) refuseOtherFeeds(ctx context.Context) error {
	if c.Feed == nil {
		return nil
	}
	err := c.searchCommonMessage(ctx)
	refused := filter(c.pairing.theirs, c.Feed.refuses)
	for _, r := range refused {
		hasRecentMessages := len(r.Held) > 0 && r.To >= c.query.From
		// isMissing means that we lack r, and would create a recording for it, even if it has only heartbeats.
		if err == nil && (hasRecentMessages || c.isMissing(r)) {
			err = &OtherFeedError{c.site.Name, r}
		}
	}
	c.pairing.remove(refused)
	return err
}

// searchCommonMessage teaches the FeedCheck the groups of the peer. If the listed days have no common message, as when our
// capture was down, it goes back through earlier days.
func (c *channelSync) searchCommonMessage(ctx context.Context) (err error) {
	const maxDays = 10 // Days without recordings are skipped, and do not count.
	found := c.pairing
	for range maxDays {
		c.Feed.learnFrom(found)
		hasNothingEarlier := len(found.ours) == 0 || len(found.theirs) == 0
		if hasNothingEarlier || !slices.ContainsFunc(c.pairing.theirs, c.Feed.refuses) {
			return nil
		}
		// The lists are in the order of time. The next period ends just before the earliest of their recordings that we have
		// compared. If our last recording is much older, it ends newDay after that instead, which skips the days on which we
		// have nothing to compare. newDay is the silence that separates two trading days, and a period is twice as long.
		until := min(found.theirs[0].From-1, found.ours[len(found.ours)-1].To+newDay)
		earlier := listing.Query{Channel: c.query.Channel, From: until - 2*newDay, To: until, IsBrief: true}
		found, err = newPairing(ctx, c.Archive, c.site, earlier)
		if err != nil {
			return err
		}
	}
	return nil
}
