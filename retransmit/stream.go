package retransmit

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store/listing"
)

// Recording is what a recovery stream is sent from: one take, which is one run of a session's numbers between restarts of
// the sender. Two values for the same take must be equal, because they are keys of a map.
type Recording interface {
	MessageReader

	// DiscontinuitiesIn returns where in r the sender may have restarted; see store.View.DiscontinuitiesIn.
	DiscontinuitiesIn(r moldcast.Range) moldcast.Range

	// Pieces returns some stored packets, of which the first contains q. It may read the disk only if cold is set.
	Pieces(q moldcast.Seq, cold bool) ([]moldcast.Piece, error)

	// Ended returns one past the last message if there is an End of Session.
	Ended() (end moldcast.Seq, ok bool)

	// Growing reports whether missing messages may still be stored.
	Growing() bool

	// Snapshot opens the newest usable snapshot at or below q, or of all if q is
	// 0. It may read the disk. The error is snapshot.ErrNone if there is none.
	Snapshot(q moldcast.Seq) (Snapshot, error)
}

// Recordings finds the recording for a login. It must be safe for concurrent use,
// and only List may wait.
type Recordings interface {
	// Recording returns the current take of a session, or of the current session for soup.Blank.
	Recording(s moldcast.Session) (name moldcast.Session, r Recording, ok bool)

	// Match returns the recording that most likely has the messages of a client's take.
	Match(s moldcast.Session, t soup.Take) (name moldcast.Session, r Recording, ok bool)

	// List answers the query of a peer. It reads the disk.
	List(ctx context.Context, q listing.Query) ([]*listing.Recording, error)
}

// StreamConfig configures a StreamServer. Only Listener and Recordings are required.
type StreamConfig struct {
	Listener   net.Listener // Run closes it
	Recordings Recordings
	Allow      []netip.Prefix // default loopback, or with Users the private networks
	Users      *Users         // nil accepts every login
	TLS        *tls.Config
	Readers    int           // limit of connections, default 1024; each may hold a chunk outside the cache
	Reads      int           // limit of disk reads at a time, default 2
	Cache      int64         // bytes of chunks kept for other readers: at least 1 MiB, default 32 MiB
	Stall      time.Duration // how long a client may read nothing, default 15 s
	Log        *slog.Logger
}

// stopTime is how long a stopping server continues to send.
const stopTime = time.Second

// StreamServer serves recovery streams: SoupBinTCP connections on which a client receives a recording from any message on,
// and then follows it live. Clients use them to recover more than is practical with UDP requests.
//
// Each connection is a reader with its own goroutine. Readers of the same recording share its polling (shared.go) and its
// encoded messages (chunk.go). The server limits their disk reads and their CPU time, so that they cannot starve a capture
// in the same process.
type StreamServer struct {
	Access *Access

	cfg    StreamConfig
	log    rareLog
	chunks *lru.Cache[chunkKey, *chunk] // runs of encoded messages, which the readers share
	disk   *semaphore.Weighted          // limits the simultaneous disk reads
	turns  chan struct{}                // holds a token for each reader that is copying to its socket

	mu      sync.Mutex // never held during I/O
	readers []*reader  // oldest first
	shared  map[sharedKey]*sharedRecording
	tickets int // readers that have ever joined the queue for the disk
	stats   StreamStats
}

// NewStream returns a StreamServer that does nothing until Run.
func NewStream(cfg StreamConfig) *StreamServer {
	cfg.Readers = cmp.Or(cfg.Readers, 1024)
	cfg.Reads = cmp.Or(cfg.Reads, 2)
	cfg.Cache = cmp.Or(cfg.Cache, 32<<20)
	cfg.Stall = cmp.Or(cfg.Stall, 15*time.Second)
	chunks, _ := lru.New[chunkKey, *chunk](int(cfg.Cache / chunkMemory)) // The size is positive.
	return &StreamServer{
		Access: NewAccess(cfg.Allow, cfg.Users),
		cfg:    cfg, log: newRareLog(cfg.Log, int(StreamEnds)), chunks: chunks,
		disk: semaphore.NewWeighted(int64(cfg.Reads)), turns: make(chan struct{}, max(1, runtime.NumCPU()/2)),
		shared: map[sharedKey]*sharedRecording{},
	}
}

// Addr returns the address of the listener.
func (s *StreamServer) Addr() net.Addr { return s.cfg.Listener.Addr() }

func (s *StreamServer) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// Stats returns the counters. Any goroutine may call it.
func (s *StreamServer) Stats() (stats StreamStats) {
	s.locked(func() { stats = s.stats })
	for _, c := range s.chunks.Values() {
		stats.CacheBytes += int64(cap(c.content.Load().frames))
	}
	return stats
}

// Readers describes the connections, oldest first. Any goroutine may call it.
func (s *StreamServer) Readers() (list []ReaderInfo) {
	var readers []*reader
	s.locked(func() { readers = slices.Clone(s.readers) })
	for _, r := range readers {
		list = append(list, r.describe())
	}
	return list
}

// Run serves until ctx is done or the listener fails. Only the latter is an
// error. It returns when all connections are closed. Call it once.
func (s *StreamServer) Run(ctx context.Context) error {
	return Acceptor{
		Listener: s.cfg.Listener, Access: s.Access, Limit: s.cfg.Readers, Log: s.log.Logger,
		Serve: s.serve, Refuse: s.refuse,
	}.Run(ctx)
}

// serve runs one connection to its end. ctx is done when the server stops, and the stream then has stopTime to finish.
func (s *StreamServer) serve(ctx context.Context, c Accepted) {
	r := s.add(c.Conn, ctx.Done())
	defer context.AfterFunc(c.Displaced, func() { r.end(endFull) })()
	defer context.AfterFunc(ctx, func() {
		_ = mcast.Sleep(r.ctx, stopTime) // If the stream ends earlier, it keeps its own reason.
		r.end(endStopped)
	})()
	r.run()
	s.remove(r, r.close())
}

// refuse counts a connection that is not served, and sends it the reason. With TLS it sends nothing, because the accepting
// goroutine must not wait for a handshake.
func (s *StreamServer) refuse(conn net.Conn, why Reason) {
	e := endFull
	if why == NotAllowed {
		e = endNotAllowed
	}
	r := s.add(conn, nil) // The reader never runs. It exists so that the connection is counted and logged like any other.
	if s.cfg.TLS == nil {
		_ = conn.SetWriteDeadline(time.Now().Add(10 * time.Millisecond))
		_, _ = conn.Write(e.frame) // The client may have left already.
	}
	r.end(e)
	s.remove(r, e)
}

// add counts and lists a new connection.
func (s *StreamServer) add(conn net.Conn, stopping <-chan struct{}) *reader {
	r := &reader{
		link: newLink(s, conn, stopping), server: s, since: time.Now(),
		info: ReaderInfo{Addr: conn.RemoteAddr().String(), State: ReaderLogin},
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Connections++
	s.stats.Readers++
	s.readers = append(s.readers, r)
	return r
}

// remove counts and logs the end of a connection.
func (s *StreamServer) remove(r *reader, e *ending) {
	// Warnings and errors are limited for each reason, so that clients cannot fill the log. The rest are debug lines.
	level := slog.LevelDebug
	if e.level > slog.LevelInfo && s.log.due(int(e.why)) {
		level = e.level
	}
	session := "" // The connection may have ended before its login.
	if r.info.Session != (moldcast.Session{}) {
		session = r.info.Session.String()
	}
	s.log.Log(r.ctx, level, "recovery stream ended", "from", r.info.Addr, "user", r.info.User,
		"session", session, "next", r.info.Next, "why", e.Error())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readers = slices.DeleteFunc(s.readers, func(other *reader) bool { return other == r })
	s.stats.Readers--
	s.stats.Ends[e.why]++
	if r.shared != nil {
		s.leave(r.shared)
	}
}

// ShareWork makes s share the limits of another server on disk reads and on CPU time. Otherwise
// those would grow with the channels of a node. Call it before Run.
func (s *StreamServer) ShareWork(other *StreamServer) {
	s.disk = other.disk
	s.turns = other.turns
}
