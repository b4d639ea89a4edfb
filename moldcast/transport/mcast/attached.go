package mcast

import "sync"

// attached is the origin of a line that was added by Inbox.Attach. Its goroutine reads the socket, and fills the queue.
type attached struct {
	socket  Socket
	line    *line
	running sync.WaitGroup

	mu    sync.Mutex // held while datagrams are between the socket and the queue
	batch []Datagram
}

func (a *attached) run() {
	conn, ok := a.socket.(*Conn)
	if !ok {
		for a.move(a.socket.ReadBatch) {
		}
		return
	}
	// A Conn waits without the lock, so that collect can read it, too.
	for a.move(conn.TryReadBatch) {
		conn.waitReadable()
	}
}

// move queues one batch. It returns false if the socket failed or is closed.
func (a *attached) move(read func([]Datagram) (int, error)) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	n, err := read(a.batch)
	for i := range n {
		const isUnknownSender = false // An attached socket accepts every sender.
		a.line.pushDatagram(&a.batch[i], isUnknownSender)
	}
	if n > 0 {
		a.line.publish()
		a.line.inbox.notify()
	}
	if err != nil {
		a.line.fail(err)
	}
	return err == nil
}

func (a *attached) collect() (isComplete bool) {
	if conn, ok := a.socket.(*Conn); ok {
		a.move(conn.TryReadBatch)
	}
	return true
}

func (a *attached) detach(*line) error {
	defer a.running.Wait()
	return a.socket.Close()
}

// newBatch returns n buffers for ReadBatch, each large enough for an Ethernet frame.
func newBatch(n int) []Datagram {
	batch := make([]Datagram, n)
	for i := range batch {
		batch[i].Data = make([]byte, 0, 1536)
	}
	return batch
}
