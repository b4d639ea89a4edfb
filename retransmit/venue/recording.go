package venue

import (
	"cmp"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// A Recording is what a Server answers from: the stored messages of one take (a session between two restarts of its numbers),
// and the part of them that may be served. A server of an archive serves all of them. A replay serves only what it has played
// so far.
type Recording struct {
	View   *store.View
	Served Served

	// Session is the name under which a replay publishes the take. If it is zero, that is the recorded name.
	Session moldcast.Session

	// IsReplayed lets answers cross the places where the sender may have restarted. A feed handler must be
	// able to recover all that a replay has sent, and it does not repeat a refused request.
	IsReplayed bool
}

// Served selects messages of a take, as replay.RetransmitWindow does. It must be safe for concurrent use. Its numbers are
// those that clients see, which differ from the recorded ones if a replay repeats the take.
type Served interface {
	packetReader

	// Recorded returns the position in the take that q stands for.
	Recorded(q moldcast.Seq) moldcast.Seq

	// Bounds returns the first sequence and one past the highest.
	Bounds() (first, head moldcast.Seq)

	// Position returns the first message that a snapshot lacks if it is taken now.
	Position() moldcast.Seq

	// Covers returns the leading part of r that is entirely served or entirely not. r is within Bounds.
	Covers(r moldcast.Range) (part moldcast.Range, served bool)

	// Await waits briefly if the head may be about to reach next. A client can receive
	// a packet before the server knows of it, and a refusal would be final.
	Await(next moldcast.Seq)
}

// A packetReader has the method store.View.Pieces.
type packetReader interface {
	Pieces(q moldcast.Seq, cold bool) ([]moldcast.Piece, error)
}

// session returns the name that clients know: that of a replay, or else the recorded one.
func (r Recording) session() moldcast.Session { return cmp.Or(r.Session, r.View.Ref().Session) }

// upToDiscontinuity returns the leading part of a range that one answer may have. That part ends at a discontinuity, a place
// where the sender may have restarted unseen, because the messages after it may belong to another numbering.
func (r Recording) upToDiscontinuity(held moldcast.Range) moldcast.Range {
	if r.IsReplayed {
		return held
	}
	return r.View.UpToDiscontinuity(held)
}

func (r Recording) crossesDiscontinuity(held moldcast.Range) bool {
	return r.upToDiscontinuity(held) != held
}

func (r Recording) unit() uint8 { return uint8(r.View.Feed().Unit) }

// recordingOf returns the recording of a unit, a part of a feed with its own numbers. A feed without units has the unit 0.
func (s *Server) recordingOf(unit uint8) (Recording, bool) {
	for _, rec := range s.cfg.Recordings() {
		if rec.unit() == unit {
			return rec, true
		}
	}
	return Recording{}, false
}

// Stored returns a Config.Recordings that serves all messages of the listed views.
// It keeps the list briefly, because an archive may have very many recordings.
func Stored(list func() []*store.View) func() []Recording {
	var mu sync.Mutex
	var recordings []Recording
	var listed time.Time
	return func() []Recording {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(listed) > storedPoll {
			recordings = nil
			for _, v := range list() {
				recordings = append(recordings, Recording{View: v, Served: stored{v}})
			}
			listed = time.Now()
		}
		return recordings
	}
}

const (
	storedPoll = 25 * time.Millisecond  // how long a list of recordings is reused, and how often Await looks for new messages
	storedLag  = 250 * time.Millisecond // the longest wait of Await; a capture syncs several times within it
)

// stored implements Served for a whole recording of an archive.
type stored struct{ *store.View }

// Recorded implements Served.
func (stored) Recorded(q moldcast.Seq) moldcast.Seq { return q }

// Position stays before the first gap that a capture still requests. A snapshot after the gap would lack the missing
// messages, and its client would keep the wrong orders even after the repair.
func (s stored) Position() moldcast.Seq { return s.Settled() }

// Await implements Served. It waits only while a capture writes the recording.
func (s stored) Await(next moldcast.Seq) {
	isAwaited := func() bool {
		_, head := s.Bounds()
		return head < next && s.Activity().Writing
	}
	for waited := time.Duration(0); waited < storedLag && isAwaited(); waited += storedPoll {
		time.Sleep(storedPoll)
		_ = s.Refresh() // The regular refresh of the archive reports an error.
	}
}
