package retransmit

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store/listing"
)

// gapPoll is how often a reader checks whether missing messages have arrived.
const gapPoll = 250 * time.Millisecond

// An ending says why a connection ends, what the client is sent last, and what is logged. It is an error, so that it can be
// the cause of a context.
type ending struct {
	why    StreamEnd
	frame  []byte     // the last frame for the client, or nil
	level  slog.Level // LevelWarn or higher if the operator should know
	detail string     // for the log
}

func (e *ending) Error() string { return strings.TrimSuffix(e.why.String()+": "+e.detail, ": ") }

// explainedEnding returns an ending whose reason is sent to the client.
func explainedEnding(why StreamEnd, level slog.Level, text string) *ending {
	return &ending{why, soup.AppendDebug(nil, text), level, text}
}

// unreadableEnding returns the ending for an error of the archive. The client gets only text, because err may contain
// paths.
func unreadableEnding(text string, err error) *ending {
	return &ending{StreamFailed, soup.AppendDebug(nil, text), slog.LevelError, err.Error()}
}

var (
	notAuthorised   = soup.AppendRejected(nil, soup.NotAuthorised)
	endNotAllowed   = &ending{StreamNotAllowed, notAuthorised, slog.LevelWarn, "the client is outside the allowed networks; add its network to the key allow"}
	endUnauthorised = &ending{StreamUnauthorised, notAuthorised, slog.LevelWarn, "wrong user or password, or too many attempts"}
	endRejected     = &ending{why: StreamRejected, frame: soup.AppendRejected(nil, soup.SessionNotAvailable)}
	endFull         = explainedEnding(StreamFull, slog.LevelWarn, "no room for another reader; try again later")
	endNoLogin      = explainedEnding(StreamNoLogin, slog.LevelDebug, "no login was received in time")
	endSilent       = explainedEnding(StreamSilent, slog.LevelDebug, "no heartbeat was received in time")
	endMoved        = explainedEnding(StreamMoved, slog.LevelDebug, "another take of the session is now current; log in again")
	endStopped      = explainedEnding(StreamStopped, slog.LevelDebug, "the server is stopping")
)

// A reader is the server's state for one client of a recovery stream. It checks the login, finds the recording, and sends
// an optional snapshot, the stored messages and then the live ones.
//
// Nothing is queued for a reader. It only has a position, info.Next, and each step sends the messages from there. A stream
// never skips a message: the reader waits at a gap that a capture may still fill, and ends the stream at a hole, which
// is a gap that is permanent. The head is one past the highest stored message.
//
// The goroutine of run owns the reader.
type reader struct {
	*link     // the connection; its method end finishes the stream
	server    *StreamServer
	since     time.Time        // when the client connected
	session   moldcast.Session // the client's name for the recording
	chunk     *chunk           // the cached frames from which it is sending
	offset    int              // of the next message in chunk
	unchecked moldcast.Range   // the possible restarts that were last announced to the client

	// The owner changes these only under the mutex of the server.
	info   ReaderInfo
	shared *sharedRecording // the recording, with what its readers share; nil before the login
	ticket int              // its number in the queue for the disk, or 0 if it is not waiting
}

// describe returns the reader's state for the status. Any goroutine may call it.
func (r *reader) describe() (info ReaderInfo) {
	s := r.server
	s.locked(func() {
		info = r.info
		if r.ticket != 0 {
			info.State = ReaderWaiting
			behind := s.tickets - r.ticket // readers that have joined the queue later
			info.Place = max(1, s.stats.Waiting-behind)
		}
		if isAccepted := info.Next != 0; isAccepted && info.Next < r.shared.head {
			info.Lag = uint64(r.shared.head - info.Next)
		}
	})
	info.Since = r.since.UTC()
	info.Queued = r.socket.queued()
	return info
}

// run returns when the link has ended.
func (r *reader) run() {
	select {
	case l := <-r.start():
		r.serve(l)
	case <-r.stopping:
		r.end(endStopped)
	case <-r.ctx.Done():
	}
}

// serve answers a login and sends the stream until the link ends.
func (r *reader) serve(l *soup.Login) {
	s := r.server
	s.locked(func() { r.info.User = l.Name() })
	if s.Access.LogIn(r.socket.Conn, recovery.Login{User: l.Name(), Password: l.Password}) != nil {
		_ = mcast.Sleep(r.ctx, denyAfter) // The delay slows down the guessing of passwords.
		r.end(endUnauthorised)
		return
	}
	if wantsList := l.List != ""; wantsList {
		r.end(r.list(l.List))
		return
	}
	name, rec, ok := s.find(l)
	if !ok {
		r.end(endRejected)
		return
	}
	s.locked(func() {
		r.shared = s.join(name, sharedKey{rec, l.WantsPackets(), l.Times})
		r.info.Session = name
	})
	r.session = name
	if l.WantsPackets() { // Such a client may know the recording by another name; see find.
		r.session = l.Session
	}
	if l.WantsSnapshot() {
		r.sendSnapshot(l.Seq)
	} else {
		r.accept(r.firstAvailable(l.Seq))
	}
	for r.ctx.Err() == nil {
		r.step()
	}
}

// list answers a peer that asks which recordings this node has. The list is the last frame of the connection, so it is
// returned as an ending.
func (r *reader) list(query string) *ending {
	var q listing.Query
	if err := json.Unmarshal([]byte(query), &q); err != nil {
		return explainedEnding(StreamProtocol, slog.LevelWarn, "the query of a list is invalid")
	}
	var list []*listing.Recording
	err := r.fromDisk(func() (err error) {
		list, err = r.server.cfg.Recordings.List(r.ctx, q)
		return err
	})
	if err != nil {
		return unreadableEnding("the archive cannot be listed", err)
	}
	text, _ := json.Marshal(append([]*listing.Recording{}, list...)) // All fields can be encoded.
	return &ending{why: StreamComplete, frame: soup.AppendList(nil, text)}
}

// find returns the recording that a login means. A session has one take for each run of its sender between restarts. An
// ordinary client gets the current take. A client that wants the original packets is usually another node, which describes
// its own take and gets the best match.
func (s *StreamServer) find(l *soup.Login) (moldcast.Session, Recording, bool) {
	if l.WantsPackets() {
		return s.cfg.Recordings.Match(l.Session, l.Take)
	}
	name, rec, ok := s.cfg.Recordings.Recording(l.Session)
	if ok || l.Channel == "" {
		return name, rec, ok
	}
	// Several channels may hold the name. The take that is nearest to now is the newest.
	now := moldcast.StampOf(time.Now())
	return s.cfg.Recordings.Match(l.Session, soup.Take{Channel: l.Channel, Feed: moldcast.Feed{Name: moldcast.DefaultFeed}, From: now, To: now})
}

// firstAvailable returns the lowest sequence from q on that is not lost, but at
// most the head. A q of 0 means the newest message.
func (r *reader) firstAvailable(q moldcast.Seq) moldcast.Seq {
	end, _ := r.shared.rec.Ended()
	first, head := r.shared.rec.Bounds()
	if q == 0 && head > first {
		q = head - 1
	}
	head = max(head, end, 1)
	for q = max(q, first, 1); q < head; {
		err := r.fromArchive(func(cold bool) error { // cold permits a read from the disk.
			// Try to read one message of at most one byte. Only the error matters, which shows whether q is in a hole.
			_, _, err := r.shared.rec.Append(nil, q, 1, 1, cold)
			return err
		})
		hole, lost := r.holeAt(q, err)
		if !lost {
			return q
		}
		q = hole.Next
	}
	return head
}

// holeAt interprets the error of a read at q. If it reports a hole, missing is the rest of that hole from q on; otherwise
// missing is empty. lost is false if a capture may still store these messages.
func (r *reader) holeAt(q moldcast.Seq, err error) (missing moldcast.Range, lost bool) {
	h, ok := errors.AsType[*moldcast.HoleError](err)
	if !ok || h.Hole.Range.Next <= q {
		return missing, false
	}
	mayBeFilled := h.Hole.Reason == moldcast.NotCaptured && r.shared.rec.Growing()
	return moldcast.Range{First: q, Next: h.Hole.Range.Next}, !mayBeFilled
}

// accept accepts the login and starts the heartbeats.
func (r *reader) accept(first moldcast.Seq) {
	r.server.locked(func() {
		r.info.Next = first
		r.info.State = ReaderHistory
	})
	r.write(soup.AppendAccepted(nil, r.session, first))
	r.tasks.Go(func() {
		for r.waitIdle() {
			frames := soup.AppendHeartbeat(nil)
			if place := r.describe().Place; place > 0 {
				frames = soup.AppendDebug(frames, fmt.Sprintf("waiting for the archive: place %d", place))
			}
			r.write(frames)
		}
	})
}

// step sends the next messages, waits for them, or ends the stream.
func (r *reader) step() {
	s := r.server
	var f sharedRecording // a copy, with the result of the latest poll of the recording
	s.locked(func() { f = *r.shared })
	switch {
	case r.info.Next < f.head:
		r.sendMessages(f.moved)
	case f.ended:
		r.end(&ending{why: StreamComplete, frame: soup.AppendEnd(nil)})
	case f.moved: // The sender has restarted, and the session's name now means another take.
		r.end(endMoved)
	default:
		s.locked(func() { r.info.State = ReaderLive })
		select {
		case <-f.changed:
		case <-r.ctx.Done():
		case <-r.stopping: // The capture may have stored more since the last poll.
			s.locked(func() {
				s.poll(r.shared)
				if r.shared.progress == f.progress {
					r.end(endStopped)
				}
			})
		}
	}
}

// sendMessages sends the next chunk, or deals with the reason why it cannot be read. moved says that another take is now
// current.
func (r *reader) sendMessages(moved bool) {
	s := r.server
	c, err := r.nextFrames()
	switch missing, lost := r.holeAt(r.info.Next, err); {
	case err == nil:
		s.locked(func() { r.info.State = ReaderHistory })
		r.announceDiscontinuities(moldcast.Range{First: r.info.Next, Next: c.next})
		if r.write(c.frames) {
			s.locked(func() {
				s.stats.Chunks++
				s.stats.Messages += uint64(c.next - r.info.Next)
				s.stats.Bytes += uint64(len(c.frames))
				r.info.Next = c.next
			})
		}
	case missing.Empty(): // The error is not about missing messages.
		r.end(unreadableEnding("the archive cannot be read", err))
	case moved: // After a hole, the client would continue in the other take.
		r.end(endMoved)
	case lost:
		r.end(&ending{why: StreamHole, frame: soup.AppendHole(nil, missing)})
	case r.info.State != ReaderGap: // The gap may still be filled. It is announced once, and then polled.
		s.locked(func() { r.info.State = ReaderGap })
		r.write(soup.AppendGap(nil, missing))
	default:
		_ = mcast.Sleep(r.ctx, gapPoll) // The caller notices the end.
	}
}

// announceDiscontinuities tells the client where the sender may have restarted within messages. Otherwise the client would
// take the unbroken stream as proof that there was no restart. It must be called between reading the messages and sending
// them. The archive stores a discontinuity before its messages, so none is missed then.
func (r *reader) announceDiscontinuities(messages moldcast.Range) {
	if unchecked := r.shared.rec.DiscontinuitiesIn(messages); unchecked != r.unchecked {
		r.unchecked = unchecked
		r.write(soup.AppendUnchecked(nil, unchecked))
	}
}
