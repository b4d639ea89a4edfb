package venue

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// No image is built while those in use exceed recordingMemory for its recording, or processMemory in total. All sizes are in bytes.
const (
	recordingMemory = 32 << 20
	processMemory   = 256 << 20

	orderMemory  = 48  // of one order in an image
	symbolMemory = 300 // of one symbol, with its status messages
)

const (
	imageBuilds = 3           // at the same time, of different recordings
	holdTime    = time.Minute // how long the clients of an image may keep others waiting
)

var errEvicted = refuse(retransmit.SendFailed, "the client reads its snapshot too slowly, and another one needs the memory")

// transfers is shared by all servers, because a process may have hundreds.
var transfers transferList

// A transferList bounds the memory of snapshots. An image, the state of all books of a recording at one moment, stays in
// memory until its slowest client has read it. If each client had its own, many slow clients could exhaust the memory.
//
// So clients share an image if they can. A new image is built only while the images in use are within the limits above, and
// its clients wait in order until then. If they wait for an image that has been in use for holdTime, the slow clients of
// that image are disconnected.
//
// It is safe for concurrent use.
type transferList struct {
	mu  sync.Mutex
	all []*transfer // the oldest first
}

// A transfer is one image with its clients. The mutex of the list guards it.
type transfer struct {
	server  *Server
	at      moment      // the recording, and the position in it
	clients []io.Closer // nil for a client that cannot be disconnected
	state   transferState

	ready  chan struct{} // is closed when image or err is set
	cancel func()        // ends the build
	timer  *time.Timer   // of holdTime
	image  *book.Image
	err    error
	size   int // the estimated bytes of the image
}

// A transferState only ever rises, so states are compared by their order.
type transferState int

const (
	waiting  transferState = iota // There is no room for its image yet.
	building                      // Its image is being built.
	sending                       // Its clients read the image.
	overdue                       // They have read for holdTime, and may be evicted.
	evicted                       // Its clients are disconnected.
)

// withImage passes the books of a moment to use, which must not keep their orders. The books may be of a later moment, except
// in Cboe's spin server, whose clients request an exact one. A client that is not nil is closed if it lets others wait for too
// long.
func (s *Server) withImage(ctx context.Context, m moment, client io.Closer, use func(*book.Image) error) error {
	t := transfers.join(s, m, client)
	var err error
	select {
	case <-ctx.Done():
		err = errAbandoned
	case <-t.ready:
		err = t.err
	}
	if err == nil {
		err = use(t.image)
	}
	if wasEvicted := transfers.leave(t, client); wasEvicted && err != nil {
		return errEvicted
	}
	return err
}

// canBeSharedWith reports whether a new client can use the image of t.
func (t *transfer) canBeSharedWith(s *Server, m moment, othersWait bool) bool {
	if t.server != s || t.at.view != m.view || len(t.clients) == 0 {
		return false
	}
	needsExactMoment := s.protocol.lag > 0 // Only the spin server has a lag, because it offers past moments.
	if t.state == waiting && !needsExactMoment {
		return t.at.next <= m.next // Nothing is built yet, so join can move the transfer on to m.
	}
	// A client may join a finished image only if nobody waits, because it restarts holdTime.
	// It does not join an image with a fault, because a repair may have arrived since that was built.
	admitsLate := t.state == sending && !othersWait && t.err == nil && t.image.Fault == ""
	return t.at.next == m.next && (t.state <= building || admitsLate)
}

// join adds a client to a transfer that it can share, or to a new one. A waiting transfer moves on to the client's later
// moment.
func (l *transferList) join(s *Server, m moment, client io.Closer) *transfer {
	l.mu.Lock()
	defer l.mu.Unlock()
	othersWait := slices.ContainsFunc(l.all, func(t *transfer) bool { return t.state == waiting })
	i := slices.IndexFunc(l.all, func(t *transfer) bool { return t.canBeSharedWith(s, m, othersWait) })
	if i < 0 {
		i = len(l.all)
		l.all = append(l.all, &transfer{server: s, ready: make(chan struct{})})
	}
	t := l.all[i]
	t.at = m
	if t.state == sending {
		t.timer.Reset(holdTime)
	}
	t.clients = append(t.clients, client)
	l.dispatch()
	return t
}

// leave frees the image after its last client.
func (l *transferList) leave(t *transfer, client io.Closer) (wasEvicted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(t.clients, client)
	t.clients = slices.Delete(t.clients, i, i+1)
	if len(t.clients) == 0 {
		if t.state != waiting {
			l.mu.Unlock() // free waits for endBuild, which needs the mutex.
			t.free()
			l.mu.Lock()
		}
		l.all = slices.DeleteFunc(l.all, func(other *transfer) bool { return other == t })
		l.dispatch()
	}
	return t.state == evicted
}

// free ends the build, and returns the memory. Nobody else uses the image by then.
func (t *transfer) free() {
	t.cancel()
	<-t.ready
	t.timer.Stop()
	t.image = nil
	book.Reclaim(t.size / orderMemory) // It takes a number of orders.
}

// dispatch begins each build that has room, and makes room for the others. The caller holds the mutex.
func (l *transferList) dispatch() {
	total := 0
	sizes := map[*store.View]int{}
	builds := map[*store.View]bool{}
	for _, t := range l.all {
		total += t.size
		sizes[t.at.view] += t.size
		if t.state == building {
			builds[t.at.view] = true
		}
	}
	for _, t := range l.all {
		switch v := t.at.view; {
		case t.state != waiting: // It has its image, or that is being built.
		case sizes[v] > recordingMemory:
			l.evictOldest(func(other *transfer) bool { return other.at.view == v })
		case total > processMemory:
			l.evictOldest(func(*transfer) bool { return true })
		case !builds[v] && len(builds) < imageBuilds:
			builds[v] = true
			l.beginBuild(t)
		}
	}
}

// evictOldest disconnects the clients of the oldest overdue transfer that is in the way. If those are already disconnected,
// it evicts no other, because their memory is about to be freed.
func (l *transferList) evictOldest(isInTheWay func(*transfer) bool) {
	i := slices.IndexFunc(l.all, func(t *transfer) bool {
		canBeClosed := t.state == evicted || slices.ContainsFunc(t.clients, func(c io.Closer) bool { return c != nil })
		return t.state >= overdue && canBeClosed && isInTheWay(t)
	})
	if i < 0 {
		return
	}
	for _, client := range l.all[i].clients {
		if client != nil {
			l.all[i].state = evicted
			client.Close()
		}
	}
}

func (l *transferList) beginBuild(t *transfer) {
	ctx, cancel := context.WithCancel(context.Background()) // It may outlast the first client.
	t.cancel = cancel
	t.state = building
	at := t.at
	go func() {
		image, err := t.server.imageAt(ctx, at)
		l.endBuild(t, image, err)
	}()
}

func (l *transferList) endBuild(t *transfer, image *book.Image, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.image = image
	t.err = err
	if err == nil {
		t.size = cap(image.Orders)*orderMemory + len(image.Symbols)*symbolMemory
	}
	t.state = sending
	t.timer = time.AfterFunc(holdTime, func() { l.becomeOverdue(t) })
	close(t.ready)
	l.dispatch()
}

func (l *transferList) becomeOverdue(t *transfer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.state = max(t.state, overdue)
	l.dispatch()
}
