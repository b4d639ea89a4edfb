package venue

import (
	"container/list"
	"io"
	"sync"

	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/retransmit"
)

// Sizes in bytes.
const (
	transferMemory = 1 << 30 // eleven images of 2 million orders
	orderMemory    = 48
	symbolMemory   = 300 // with its notices
)

var errEvicted = refuse(retransmit.SendFailed, "the client reads its snapshot too slowly, and another one needs the memory")

// transfers is shared by all servers, because a process may have hundreds.
var transfers transferList

// A transferList bounds the memory of the images that clients are reading. It is safe for concurrent use.
type transferList struct {
	mu      sync.Mutex
	byWrite list.List // of *transfer; the last one has the newest write
	size    int
}

type transfer struct {
	socket    io.Closer
	size      int
	place     *list.Element
	isEvicted bool
}

// begin never waits. To make room, it disconnects the clients that have read nothing for the longest time.
func (l *transferList) begin(image *book.Image, socket io.Closer) *transfer {
	t := &transfer{socket: socket, size: min(transferMemory, cap(image.Orders)*orderMemory+len(image.Symbols)*symbolMemory)}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.size += t.size
	for l.size > transferMemory {
		slowest := l.byWrite.Front().Value.(*transfer)
		l.remove(slowest)
		slowest.isEvicted = true
		slowest.socket.Close()
	}
	t.place = l.byWrite.PushBack(t)
	return t
}

func (l *transferList) noteWrite(t *transfer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byWrite.MoveToBack(t.place)
}

// end returns errEvicted if begin has disconnected the client.
func (l *transferList) end(t *transfer) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t.isEvicted {
		return errEvicted
	}
	l.remove(t)
	return nil
}

func (l *transferList) remove(t *transfer) {
	l.byWrite.Remove(t.place)
	l.size -= t.size
}
