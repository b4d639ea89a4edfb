package retransmit

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	framing "github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// Catalog chooses the recording that answers for a session name. It implements
// Sessions and Recordings, and it is safe for concurrent use. It lists the
// recordings that the archive has loaded (see Follower), and loads others when they are named.
//
// A name means its current take. If several channels hold the name, none answers,
// because unrelated feeds use the same names.
type Catalog struct {
	// Channels returns those that are served, or none for all. Captured returns those that this
	// process captures. A node whose channels change replaces them before use. They must not wait.
	Channels, Captured func() []string

	archive *store.Archive
	log     *slog.Logger

	mu     sync.Mutex
	warned map[moldcast.Session]bool // the names that several channels hold
}

// NewCatalog returns the catalog of some channels, or of all if none is given.
func NewCatalog(archive *store.Archive, channels []string, log *slog.Logger) *Catalog {
	return &Catalog{
		Channels: func() []string { return channels }, Captured: func() []string { return nil },
		archive: archive, log: log,
		warned: map[moldcast.Session]bool{},
	}
}

// Spelled loads and returns the recording of a name with any padding, or nil. If a spelling is ambiguous, no later one answers.
func (c *Catalog) Spelled(name moldcast.Session) *store.View {
	for _, spelling := range soup.Spellings(name) {
		c.Load(spelling)
		if slices.ContainsFunc(c.archive.Named(spelling), c.serves) {
			return c.named(spelling)
		}
	}
	return nil
}

// Lookup implements Sessions.
func (c *Catalog) Lookup(name moldcast.Session) (View, bool) {
	if v := c.named(name); v != nil {
		return Stored{v}, true
	}
	return nil, false
}

// IsLoaded implements SessionLoader.
func (c *Catalog) IsLoaded(name moldcast.Session) bool { return c.archive.IsFollowed(name) }

// Load implements SessionLoader.
func (c *Catalog) Load(name moldcast.Session) { c.archive.FollowNamed(name) }

// Recording implements Recordings. There is a current session only if the
// catalog holds a single channel, not counting the copies of lines.
func (c *Catalog) Recording(name moldcast.Session) (moldcast.Session, Recording, bool) {
	var v *store.View
	if name != soup.Blank {
		v = c.Spelled(name)
	}
	if v == nil && soup.SameName(name, soup.Blank) {
		v = c.Current("")
	}
	if v == nil {
		return name, nil, false
	}
	return v.Ref().Session, recording{v, c}, true
}

// longestTake bounds the times of a client, so that one login cannot load all years.
const longestTake = moldcast.Stamp(7 * 24 * time.Hour)

// Match implements Recordings. It considers the recordings of the same feed and unit,
// which must also have the same name unless that is a date. It first chooses their
// channel, and then the take that was received at the same time as the client's.
func (c *Catalog) Match(name moldcast.Session, t soup.Take) (moldcast.Session, Recording, bool) {
	for _, spelling := range soup.Spellings(name) {
		c.Load(spelling)
	}
	if t.Number != 0 {
		ref := store.Ref{Channel: t.Channel, Session: name, Take: t.Number}
		return c.listed(ref)
	}
	_, _ = c.archive.During("", max(t.From, t.To-longestTake), t.To) // It loads more candidates. The follower reports an error.
	dated := framing.IsDated(t.Feed)
	views := slices.DeleteFunc(c.served(), func(v *store.View) bool {
		otherSession := !dated && !soup.SameName(v.Ref().Session, name)
		return v.Feed() != t.Feed || otherSession
	})
	ofSameChannel := onlyChannel(views, func(r store.Ref) bool { return r.Channel == t.Channel })
	withSession := onlyChannel(views, func(r store.Ref) bool { return r.Session == name })
	ofFeed := onlyChannel(views, func(store.Ref) bool { return true })
	channel := cmp.Or(ofSameChannel, withSession, ofFeed)
	isCloser := func(v, other *store.View) bool { return overlap(v, t) >= overlap(other, t) }
	for _, v := range bestOfEach(views, haveOneChannel, isCloser) {
		if v.Ref().Channel == channel {
			return v.Ref().Session, recording{v, c}, true
		}
	}
	return name, nil, false
}

// listed returns a recording that List has loaded. The login may have changed the padding of its name.
func (c *Catalog) listed(ref store.Ref) (moldcast.Session, Recording, bool) {
	for _, v := range c.served() {
		r := v.Ref()
		if r.Channel == ref.Channel && r.Take == ref.Take && soup.SameName(r.Session, ref.Session) {
			return r.Session, recording{v, c}, true
		}
	}
	return ref.Session, nil, false
}

// List implements Recordings.
func (c *Catalog) List(ctx context.Context, q listing.Query) ([]*listing.Recording, error) {
	q.From = max(q.From, q.To-5*longestTake)
	list, err := listing.Offered(ctx, c.archive, q)
	return slices.DeleteFunc(list, func(r *listing.Recording) bool { return !c.serves(r.View) }), err
}

// onlyChannel returns the channel of the views that match, or "" unless there is exactly one.
func onlyChannel(views []*store.View, match func(store.Ref) bool) string {
	matching := slices.DeleteFunc(slices.Clone(views), func(v *store.View) bool { return !match(v.Ref()) })
	if channels := slices.CompactFunc(matching, haveOneChannel); len(channels) == 1 {
		return channels[0].Ref().Channel
	}
	return ""
}

// overlap returns how long both were received. If it is negative, they were that far apart.
func overlap(v *store.View, t soup.Take) moldcast.Stamp {
	a := v.Activity()
	return min(a.LastTime, t.To) - max(a.FirstTime, t.From)
}

// Views lists the recordings that a request to their channel can name, and all others with a fault,
// because Match may choose those. They are sorted by channel and session.
func (c *Catalog) Views() (listed []*store.View) {
	served := c.served()
	isCurrent := map[*store.View]bool{}
	for _, v := range bestOfEach(served, haveOneSession, replaces) {
		isCurrent[v] = true
	}
	for _, v := range served {
		if ofVenue(v) || isCurrent[v] || v.Info().Fault != "" {
			listed = append(listed, v)
		}
	}
	return listed
}

// OfFeed lists the recordings that answer in the protocol of a venue. That is the current
// one of each unit, or the current take of each session if requests name a session, as IEX's do.
// A name SESSION[@TAKE] selects others. Without its suffix .UNIT, it means all units.
func (c *Catalog) OfFeed(feed, name string) []*store.View {
	views := slices.DeleteFunc(c.served(), func(v *store.View) bool { return v.Feed().Name != feed })
	switch {
	case name != "":
		return slices.DeleteFunc(views, func(v *store.View) bool { return !hasName(v.Ref(), name) })
	case feed == moldcast.DefaultFeed || framing.IsDated(moldcast.Feed{Name: feed}):
		return currentSessions(views)
	}
	return currentTakes(views)
}

func hasName(r store.Ref, name string) bool {
	session, take, _ := strings.Cut(name, "@")
	take = cmp.Or(take, "1")
	date, _, _ := strings.Cut(r.Session.String(), ".")
	return (session == r.Session.String() || session == date) && take == strconv.Itoa(r.Take)
}

// serves leaves out deleted recordings and those of strangers, so the catalog needs no other rule for them.
func (c *Catalog) serves(v *store.View) bool {
	channels := c.Channels()
	isSelected := len(channels) == 0 || slices.ContainsFunc(channels, v.InChannel)
	return isSelected && !v.Activity().IsVoid()
}

// served lists the loaded recordings that c serves, by channel, session and take.
func (c *Catalog) served() []*store.View {
	return slices.DeleteFunc(c.archive.Views(), func(v *store.View) bool { return !c.serves(v) })
}

func ofVenue(v *store.View) bool { return v.Feed().Name != moldcast.DefaultFeed }

// named returns the recording that answers for a name, or nil. It does not allocate.
func (c *Catalog) named(name moldcast.Session) (current *store.View) {
	for _, v := range c.archive.Named(name) {
		switch {
		case !c.serves(v):
		case current == nil:
			current = v
		case !haveOneChannel(v, current):
			c.warnAmbiguous(current, v)
			return nil
		case replaces(v, current):
			current = v
		}
	}
	return current
}

// Current returns the recording that was written last on a channel. Without a name, it
// returns nil unless the catalog holds a single channel, not counting the copies of lines.
func (c *Catalog) Current(channel string) *store.View {
	views := slices.DeleteFunc(c.served(), func(v *store.View) bool { return channel != "" && v.Ref().Channel != channel })
	if current := currentSessions(views); len(current) == 1 {
		return current[0]
	}
	return nil
}

// currentSessions returns the recording that was written last on each channel.
func currentSessions(sorted []*store.View) []*store.View {
	return bestOfEach(currentTakes(sorted), haveOneChannel, isNewer)
}

// currentTakes returns one take of each session: the highest that is not superseded, or else the
// highest. It leaves out line copies, and recordings that are so new that their feed is not stored yet.
func currentTakes(sorted []*store.View) []*store.View {
	takes := bestOfEach(sorted, haveOneSession, replaces)
	return slices.DeleteFunc(takes, func(v *store.View) bool { return v.Activity().Blank || v.Feed().LineCopy })
}

// bestOfEach returns the best view of each group. The members of a group must be neighbours.
func bestOfEach(views []*store.View, haveOneGroup, isBetter func(v, other *store.View) bool) (best []*store.View) {
	for _, v := range views {
		last := len(best) - 1
		if last < 0 || !haveOneGroup(v, best[last]) {
			best = append(best, v)
		} else if isBetter(v, best[last]) {
			best[last] = v
		}
	}
	return best
}

func haveOneChannel(v, other *store.View) bool { return v.Ref().Channel == other.Ref().Channel }

func haveOneSession(v, other *store.View) bool {
	return haveOneChannel(v, other) && v.Ref().Session == other.Ref().Session
}

// isNewer compares two sessions of one channel.
func isNewer(v, other *store.View) bool {
	a, b := v.Activity(), other.Activity()
	// A session without messages has only just begun. It waits until the other one has stopped.
	switch bothGrow := a.Writing && rank(a) == rank(b); {
	case bothGrow && a.LastTime == 0:
		return hasStopped(other)
	case bothGrow && b.LastTime == 0:
		return !hasStopped(v)
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.LastTime, b.LastTime)) > 0
}

func hasStopped(v *store.View) bool {
	const pause = 10 * time.Second
	_, ended := v.Ended()
	return ended || v.Archive().Now().Sub(v.Activity().LastTime.Time()) > pause
}

func rank(a store.Activity) int {
	switch {
	case a.Local:
		return 2
	case a.Writing:
		return 1
	}
	return 0
}

// replaces reports whether a higher take answers in place of a lower one.
func replaces(higher, lower *store.View) bool {
	_, head := higher.Bounds() // An empty take may be so new that its mark is not stored yet.
	return lower.Activity().Superseded || head > 0 && !higher.Activity().Superseded
}

// WarnOfSharedNames logs the sessions of MoldUDP64 that several channels hold, before a request fails.
func (c *Catalog) WarnOfSharedNames() {
	for _, v := range slices.DeleteFunc(c.served(), ofVenue) {
		c.named(v.Ref().Session)
	}
}

func (c *Catalog) warnAmbiguous(a, b *store.View) {
	name := a.Ref().Session
	c.mu.Lock()
	warned := c.warned[name]
	c.warned[name] = true
	c.mu.Unlock()
	if !warned {
		c.log.Warn("several channels hold a session: requests that name only the session are not answered", "session", name,
			"channels", a.Ref().Channel+","+b.Ref().Channel,
			"help", "give each channel its own address, with retransmit --channel or the keys of the channel")
	}
}

// Stored is the View of a recording in an archive.
type Stored struct{ *store.View }

// Block implements View.
func (s Stored) Block(q moldcast.Seq) any { return s.View.Block(q) }

// recording implements Recording.
type recording struct {
	*store.View
	catalog *Catalog
}

func (r recording) Growing() bool {
	if r.Activity().Writing {
		return true
	}
	// A restarted capture opens its session only when a packet arrives. It will
	// then request what is missing.
	_, ended := r.Ended()
	return !ended && slices.ContainsFunc(r.catalog.Captured(), r.InChannel) && r.catalog.Current(r.Ref().Channel) == r.View
}
