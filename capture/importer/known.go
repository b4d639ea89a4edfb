package importer

import (
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/brief"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// Without --channel, a channel is named after its lowest multicast group. But files may come one line at a time: line A today,
// and line B of the same session tomorrow. Both must end up in one channel. So this file compares the streams of the files (the
// groups that carry a feed) with the recordings in the archive, and finds the channel that they continue.
//
// A flow is all datagrams to one group, and a capfile.Channel lists the flows that are lines of one feed. A dated feed sends no
// session names, so its sessions are named by their date. The importer supplies the user's options and the archive, and its
// report gets the remarks for the user.

// A knownRecording is a stored recording in a channel that is named after a group, as far as the comparison needs it.
type knownRecording struct {
	capfile.Recording
	ref      store.Ref
	channel  string // without the suffix of a unit (a partition of the feed)
	groups   []string
	from, to moldcast.Stamp // the times of its first and last message
}

// knownRecordings returns the recordings that streams without --channel may continue. In each
// channel it opens only those with a session name of the files, and the two next to them.
func (im *importer) knownRecordings(channels []capfile.Channel) (known []knownRecording, err error) {
	sessions := map[moldcast.Session]bool{}
	selected := false // A file of which --session selects nothing must not create an archive.
	for _, f := range slices.Concat(channels...) {
		for _, name := range f.Sessions {
			sessions[name] = true
			// A dated feed has no session names, and a flow lists only its first day. So --session may select a later one.
			selected = selected || im.Session == nil || *im.Session == name || f.Feed.Properties().Dated()
		}
	}
	needsNoLookup := im.DryRun || im.Discard != nil || im.Channel != "" || im.Feed == (feed.Raw{})
	if !selected || needsNoLookup {
		return nil, nil
	}
	if err := im.openArchive(); err != nil {
		return nil, err
	}
	refs, err := im.archive.Refs("")
	if err != nil {
		return nil, err
	}
	for _, ref := range refsAround(refs, sessions) {
		v, err := im.archive.LoadOne(ref, store.FilesOnly) // FilesOnly saves the comparison with the audit log.
		if err != nil {
			im.report.notef("%v cannot be read, so its lines are unknown: %v", ref, err)
		} else {
			known = append(known, knownRecordingOf(v))
		}
	}
	return known, nil
}

// refsAround selects the sessions and their neighbours in each channel that is named after a group.
// The refs must be sorted.
func refsAround(refs []store.Ref, sessions map[moldcast.Session]bool) (found []store.Ref) {
	byChannel := map[string][]store.Ref{}
	for _, ref := range slices.DeleteFunc(refs, func(r store.Ref) bool { return !isGroupName(r.Channel) }) {
		byChannel[ref.Channel] = append(byChannel[ref.Channel], ref)
	}
	for channel, refs := range byChannel {
		for name := range sessions {
			first, _ := slices.BinarySearchFunc(refs, store.Ref{Channel: channel, Session: name}, store.Ref.Compare)
			next, _ := slices.BinarySearchFunc(refs, store.Ref{Channel: channel, Session: name, Take: math.MaxInt}, store.Ref.Compare)
			found = append(found, refs[max(first-1, 0):min(next+1, len(refs))]...)
		}
	}
	slices.SortFunc(found, store.Ref.Compare)
	return slices.Compact(found)
}

// isGroupName reports whether a channel has a name such as 239.1.1.1:26400.
func isGroupName(channel string) bool {
	address, _, hasPort := strings.CutLast(channel, ":")
	_, err := netip.ParseAddr(address)
	return hasPort && err == nil
}

// knownRecordingOf gives the comparison access to a recording. It reads single messages only when they are needed.
func knownRecordingOf(v *store.View) knownRecording {
	k := knownRecording{ref: v.Ref(), channel: v.Info().BaseChannel(), groups: v.Groups()}
	k.from, k.to = timesOf(v)
	k.Session = k.ref.Session
	k.Feed = v.Feed()
	k.Holds = func(q moldcast.Seq) bool {
		_, stored := v.Covers(moldcast.Only(q))
		return stored
	}
	k.Message = func(q moldcast.Seq) ([]byte, moldcast.Stamp) {
		p, err := v.Cursor(q).Next()
		if err != nil || p.First != q {
			return nil, 0
		}
		return p.Msgs.Next(), p.Time
	}
	return k
}

// A likeness is the evidence that streams belong to the channel of a recording. A higher one is stronger.
type likeness int

const (
	unrelated    likeness = iota
	sameName              // The session may be the same, but no group or message shows it.
	sameLines             // The recording is of another session, and has one of the groups.
	sameMessages          // It has other groups, but equal messages.
	sameStream            // It has the session name and one of the groups.
)

func (k knownRecording) likenessTo(flows capfile.Channel, s *streams) likeness {
	props := flows[0].Feed.Properties()
	hasName := slices.ContainsFunc(flows, func(f *capfile.Flow) bool { return slices.Contains(f.Sessions, k.Session) })
	hasGroup := slices.ContainsFunc(flows, k.hasLine)
	switch {
	case k.Feed.Name != props.Name:
		return unrelated
	case hasGroup && hasName:
		return sameStream
	case hasGroup:
		return sameLines
	case slices.ContainsFunc(s.Flows(), func(f *capfile.Flow) bool { return f.Feed != nil && k.hasLine(f) }):
		return unrelated // Other streams of the files are the lines of k, and were already found not to belong with flows.
	}
	// A dated feed names a session after its first day, and the session can run for days under that name.
	mayContinue := hasName || props.Dated() && k.isNear(flows[0], s)
	switch relation := flows.RelationTo(k.Recording); {
	case relation == capfile.Agreeing: // Their common messages are equal.
		return sameMessages
	case relation == capfile.Disjoint && mayContinue: // Their ranges of numbers lie apart.
		return sameName
	}
	return unrelated
}

func (k knownRecording) hasLine(f *capfile.Flow) bool {
	return k.channel == groupName(f.Dst) || slices.Contains(k.groups, f.Dst.String())
}

// isNear reports whether f begins in a file so near to the recording that one could continue the other.
func (k knownRecording) isNear(f *capfile.Flow, s *streams) bool {
	return slices.ContainsFunc(s.scans, func(scan fileScan) bool {
		if !scan.has(f.Dst) {
			return false
		}
		began := scan.destinations[f.Dst].from
		nearest := min(max(began, k.from), k.to)
		return moldcast.SameDay(began, nearest)
	})
}

// continuedName returns the channel of the closest recording, or else a new name. It adds a
// note if another channel may hold a part of the same session.
func (im *importer) continuedName(flows capfile.Channel, known []knownRecording, s *streams) string {
	group := lowestGroup(flows)
	name, best := groupName(group), sameName // A name alone is too weak to choose a channel.
	likenesses := make([]likeness, len(known))
	for i, k := range known {
		likenesses[i] = k.likenessTo(flows, s)
		if likenesses[i] > best {
			name = k.channel
			best = likenesses[i]
		}
	}
	var others []string
	for i, k := range known {
		undecided := likenesses[i] == sameName && best < sameMessages
		if k.channel != name && (undecided || likenesses[i] >= sameMessages) {
			others = append(others, k.ref.String())
		}
	}
	if len(others) > 0 {
		im.report.notef("%v is stored in channel %s, but %s may hold another line of it; --channel NAME merges lines",
			group, name, brief.List(others, 3, ", "))
	}
	return name
}
