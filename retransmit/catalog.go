package retransmit

import (
	"cmp"
	"context"
	"errors"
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

// Catalog chooses the recording that answers a request or a login. A client names only a session, but the archive may hold
// that name several times:
//   - A sender that restarts may use the name and the numbers again. Each such run is a take with its own recording, and
//     the current take answers. That is the highest one that its capture has not marked as superseded by another.
//   - Unrelated feeds use the same names. If several channels hold the name, none answers, because the client could get the
//     messages of another feed.
//
// A channel is the operator's name for one feed. Some feeds are divided into units, which each have their own numbers and
// recordings. A line copy is a raw recording of only line A or B, which is kept beside the channel's repaired recording.
// A store.View is an open recording.
//
// Catalog implements Sessions and Recordings, and it is safe for concurrent use. It lists the recordings that are in memory
// (Archive.Resident), where a Follower loads them in the background. It loads older ones when a client names them.
type Catalog struct {
	// Channels returns the channels that are served; an empty list means all. Captured returns the channels that this process
	// captures. A node whose channels can change replaces both functions before it uses the Catalog. They must not block.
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

// Spelled loads and returns the recording of a name, or nil. A client may pad the name in another way than the sender, so
// each padding is tried. The first one that a served recording has decides, even if it is ambiguous and the result is nil.
func (c *Catalog) Spelled(name moldcast.Session) *store.View {
	for _, spelling := range soup.Spellings(name) {
		c.Load(spelling)
		if !c.IsLoaded(spelling) { // The bucket is down, and the current take is unknown.
			return nil
		}
		if slices.ContainsFunc(c.archive.Resident().Named(spelling), c.serves) {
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
func (c *Catalog) IsLoaded(name moldcast.Session) bool { return c.archive.Resident().HasAll(name) }

// Load implements SessionLoader.
func (c *Catalog) Load(name moldcast.Session) { c.archive.Resident().LoadNamed(name) }

// Recording implements Recordings. There is a current session only if the
// catalog holds a single channel, not counting line copies.
func (c *Catalog) Recording(name moldcast.Session) (moldcast.Session, Recording, bool) {
	var v *store.View
	if name != soup.Blank {
		v = c.Spelled(name)
	}
	if v == nil && soup.SameName(name, soup.Blank) {
		v = c.Current(onlyOne)
	}
	if v == nil {
		return name, nil, false
	}
	return v.Ref().Session, recording{v, c}, true
}

// onlyOne, as the channel name for Current, means the only channel of the catalog.
const onlyOne = ""

// longestTake bounds the period that a client can name, so that one login cannot load the recordings of all years.
const longestTake = moldcast.Stamp(7 * 24 * time.Hour)

// Match implements Recordings. Its client is usually another node that repairs its own recording t. Some feeds have no
// session names, and two nodes may have named the same messages after different dates. So the name alone is not enough.
//
// The candidates have the client's feed and unit, and also its session name unless that is a date. Match first chooses
// their channel: the one with the client's channel name, else the only one with the session, else the only one at all. In
// that channel, it chooses the take whose time overlaps most with the client's.
func (c *Catalog) Match(name moldcast.Session, t soup.Take) (moldcast.Session, Recording, bool) {
	for _, spelling := range soup.Spellings(name) {
		c.Load(spelling)
	}
	if t.Number != 0 { // The client has chosen an exact take from the result of List.
		ref := store.Ref{Channel: t.Channel, Session: name, Take: t.Number}
		return c.listed(ref)
	}
	// The end is at least 1, because 0 would mean no limit. OwnLines saves reading the whole audit log.
	period := store.Query{From: max(t.From, t.To-longestTake), To: max(t.To, 1), Check: store.OwnLines}
	_, err := c.archive.Load(period) // It loads more candidates. If the archive cannot be read, the Follower logs that.
	if errors.Is(err, store.ErrUnavailable) {
		return name, nil, false // The best candidate may be in a bucket that is down.
	}
	isNamedByDate := framing.IsDated(t.Feed)
	views := slices.DeleteFunc(c.served(), func(v *store.View) bool {
		otherSession := !isNamedByDate && !soup.SameName(v.Ref().Session, name)
		return v.Feed() != t.Feed || otherSession
	})
	ofSameChannel := onlyChannel(views, func(r store.Ref) bool { return r.Channel == t.Channel })
	withSession := onlyChannel(views, func(r store.Ref) bool { return r.Session == name })
	ofFeed := onlyChannel(views, func(store.Ref) bool { return true })
	channel := cmp.Or(ofSameChannel, withSession, ofFeed)
	isCloser := func(v, other *store.View) bool { return overlap(v, t) >= overlap(other, t) }
	for _, v := range bestOfEach(views, sameChannel, isCloser) {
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
	q.From = max(q.From, q.To-5*longestTake) // One query must not load the recordings of all years either.
	list, err := listing.Offered(ctx, c.archive, q)
	return slices.DeleteFunc(list, func(r *listing.Recording) bool { return !c.serves(r.View) }), err
}

// onlyChannel returns the channel of the views that match, or "" unless there is exactly one.
func onlyChannel(views []*store.View, match func(store.Ref) bool) string {
	matching := slices.DeleteFunc(slices.Clone(views), func(v *store.View) bool { return !match(v.Ref()) })
	if channels := slices.CompactFunc(matching, sameChannel); len(channels) == 1 {
		return channels[0].Ref().Channel
	}
	return ""
}

// overlap returns for how long v and the client's take were received at the same time. A negative result is the time
// between them.
func overlap(v *store.View, t soup.Take) moldcast.Stamp {
	a := v.Activity()
	return min(a.LastTime, t.To) - max(a.FirstTime, t.From)
}

// Views lists the recordings for the status, sorted by channel and session. These are the current take of each MoldUDP64
// session, and all takes of other feeds. An earlier take is also listed if it has a fault, because Match may choose it.
func (c *Catalog) Views() (listed []*store.View) {
	served := c.served()
	isCurrent := map[*store.View]bool{}
	for _, v := range bestOfEach(served, sameSession, replacesTake) {
		isCurrent[v] = true
	}
	for _, v := range served {
		if ofVenue(v) || isCurrent[v] || v.Info().Fault != "" {
			listed = append(listed, v)
		}
	}
	return listed
}

// OfFeed lists the recordings that answer in the protocol of a venue. Without a name, that is the current recording of each
// unit. If requests name a session, as IEX's do, it is the current take of each session.
//
// A name of the form SESSION[@TAKE] selects those recordings instead. If SESSION lacks its suffix .UNIT, it means all
// units.
func (c *Catalog) OfFeed(feed, name string) []*store.View {
	views := slices.DeleteFunc(c.served(), func(v *store.View) bool { return v.Feed().Name != feed })
	switch {
	case name != "":
		return slices.DeleteFunc(views, func(v *store.View) bool { return !hasName(v.Ref(), name) })
	case feed == moldcast.DefaultFeed || framing.IsDated(moldcast.Feed{Name: feed}): // The requests name no session.
		return currentSessions(views)
	}
	return currentTakes(views)
}

// hasName reports whether name, which has the form SESSION[@TAKE], selects r. The take defaults to 1.
func hasName(r store.Ref, name string) bool {
	session, take, _ := strings.Cut(name, "@")
	take = cmp.Or(take, "1")
	withoutUnit, _, _ := strings.Cut(r.Session.String(), ".")
	return (session == r.Session.String() || session == withoutUnit) && take == strconv.Itoa(r.Take)
}

// serves reports whether v is of a served channel. It also leaves out void recordings (deleted, redundant, or from an
// unknown sender), so the rest of the catalog needs no rule for them.
func (c *Catalog) serves(v *store.View) bool {
	channels := c.Channels()
	isSelected := len(channels) == 0 || slices.ContainsFunc(channels, v.InChannel)
	return isSelected && !v.Activity().IsVoid()
}

// served lists the loaded recordings that c serves, by channel, session and take.
func (c *Catalog) served() []*store.View {
	return slices.DeleteFunc(c.archive.Resident().Views(), func(v *store.View) bool { return !c.serves(v) })
}

// ofVenue reports whether v has a venue's own packet format, and not MoldUDP64.
func ofVenue(v *store.View) bool { return v.Feed().Name != moldcast.DefaultFeed }

// named returns the recording that answers for a name, or nil. It does not allocate.
func (c *Catalog) named(name moldcast.Session) (current *store.View) {
	for _, v := range c.archive.Resident().Named(name) {
		switch {
		case !c.serves(v): // It is ignored.
		case current == nil:
			current = v
		case !sameChannel(v, current):
			c.warnAmbiguous(current, v)
			return nil
		case replacesTake(v, current):
			current = v
		}
	}
	return current
}

// Current returns the recording that was written last on a channel. Without a name, it
// returns nil unless the catalog holds a single channel, not counting line copies.
func (c *Catalog) Current(channel string) *store.View {
	views := slices.DeleteFunc(c.served(), func(v *store.View) bool { return channel != "" && v.Ref().Channel != channel })
	if current := currentSessions(views); len(current) == 1 {
		return current[0]
	}
	return nil
}

// currentSessions returns the recording that was written last on each channel.
func currentSessions(sorted []*store.View) []*store.View {
	return bestOfEach(currentTakes(sorted), sameChannel, isNewer)
}

// currentTakes returns one take of each session: the highest that is not superseded, or else the
// highest. It leaves out line copies, and recordings that are so new that their feed is not stored yet.
func currentTakes(sorted []*store.View) []*store.View {
	takes := bestOfEach(sorted, sameSession, replacesTake)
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

func sameChannel(v, other *store.View) bool { return v.Ref().Channel == other.Ref().Channel }

func sameSession(v, other *store.View) bool {
	return sameChannel(v, other) && v.Ref().Session == other.Ref().Session
}

// isNewer reports whether v is a better choice than other as the current session of their channel. A session that is being
// written wins over one that is not, and then the later last message decides.
func isNewer(v, other *store.View) bool {
	a, b := v.Activity(), other.Activity()
	// A session without messages (LastTime is 0) has only just begun. It becomes current once the other one has stopped.
	switch bothGrow := a.Writing && writerRank(a) == writerRank(b); {
	case bothGrow && a.LastTime == 0:
		return hasStopped(other)
	case bothGrow && b.LastTime == 0:
		return !hasStopped(v)
	}
	return cmp.Or(cmp.Compare(writerRank(a), writerRank(b)), cmp.Compare(a.LastTime, b.LastTime)) > 0
}

// hasStopped reports whether a session has ended, or has had no message for 10 s.
func hasStopped(v *store.View) bool {
	const pause = 10 * time.Second
	_, ended := v.Ended()
	return ended || v.Archive().Now().Sub(v.Activity().LastTime.Time()) > pause
}

// writerRank is highest if this process writes the recording, and lowest if no process does.
func writerRank(a store.Activity) int {
	switch {
	case a.Local:
		return 2
	case a.Writing:
		return 1
	}
	return 0
}

// replacesTake reports whether a higher take answers in place of a lower one.
func replacesTake(higher, lower *store.View) bool {
	_, head := higher.Bounds()
	hasMessages := head > 0 // An empty take does not count, because it may be so new that it is not yet marked as superseded.
	return lower.Activity().Superseded || hasMessages && !higher.Activity().Superseded
}

// WarnOfSharedNames logs the sessions of MoldUDP64 that several channels hold, before a request fails.
func (c *Catalog) WarnOfSharedNames() {
	for _, v := range slices.DeleteFunc(c.served(), ofVenue) {
		c.named(v.Ref().Session) // It logs the warning.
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
			"help", "give each channel its own address, with `moldtape retransmit --channel NAME` or the keys of the channel")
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

// Growing implements Recording.
func (r recording) Growing() bool {
	if r.Activity().Writing {
		return true
	}
	// A restarted capture opens its session only when a packet arrives, and then requests what is missing.
	// So the current session of a captured channel can still grow, although nobody writes it now.
	_, ended := r.Ended()
	return !ended && slices.ContainsFunc(r.catalog.Captured(), r.InChannel) && r.catalog.Current(r.Ref().Channel) == r.View
}
