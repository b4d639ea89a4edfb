package venue

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

// This file has what the snapshot services share. A snapshot gives a client that joins late the open orders, and the number
// of the feed's next message.
//
// An image is the state of all books at one moment of a recording. Images builds it from the stored messages, transfers.go
// bounds the memory of the images in use, and an encoder of the protocol turns an image into frames.
//
// A Server speaks one venue's protocol, and s.cfg.Recordings returns what it serves at present. A conn is one client's TCP
// connection. c.life is done when it handles no more requests, and c.isSending is set while a snapshot is on its way.

const (
	spinLag   = 15 * time.Second // exceeds the age of the oldest image that Cboe's snapshot service (spin server) offers
	chunkSize = 64 << 10         // of one write
)

var errAbandoned = refuse(retransmit.Stopped, "the connection or the server has ended before the snapshot was ready")

// Images is the source of snapshots, such as books.Images. It must be safe for concurrent use.
type Images interface {
	// At returns the books of a recording after all messages below next. Those of Nasdaq and NYSE may have later ones too.
	At(ctx context.Context, v *store.View, next moldcast.Seq) (*book.Image, error)

	// Prepare makes At fast from next on. A snapshot at an earlier message costs more.
	Prepare(ctx context.Context, v *store.View, next moldcast.Seq) error
}

// NewSnapshots returns a Server of Nasdaq's GLIMPSE for MoldUDP64, or the spin server of one unit for Cboe.
// It needs Config.Images and Sockets.TCP. A spin server serves the first of Config.Recordings.
func NewSnapshots(cfg Config) *Server {
	s := newServer(cfg, snapshotProtocols[cfg.Feed], recovery.Limits{})
	s.hasSnapshots = true
	return s
}

// A moment is a place between two messages of a recording.
type moment struct {
	view     *store.View
	next     moldcast.Seq // as clients see it
	recorded moldcast.Seq // the same place in view
}

// present returns the moment of a snapshot that is taken now.
func (r Recording) present() moment {
	next := r.Served.Position()
	return moment{r.View, next, r.Served.Recorded(next)}
}

// image returns the books at m. Its field Next has the number that clients see.
func (m moment) image(ctx context.Context, images Images) (*book.Image, error) {
	image, err := images.At(ctx, m.view, m.recorded)
	if err != nil {
		return nil, err
	}
	renumbered := *image
	renumbered.Next += m.next - m.recorded
	return &renumbered, nil
}

// last returns the number on the wire of the message before m.
func (m moment) last() uint32 { return recovery.LastOnWire(m.next) }

// presentOf returns the position in the first recording, if there is one.
func presentOf(recordings []Recording) (moment, bool) {
	if len(recordings) == 0 {
		return moment{}, false
	}
	return recordings[0].present(), true
}

// prepareImages advances the books in the background, so that a request need not apply many messages first. It prepares the
// position of its previous pass and not the present one, because a client of Cboe's spin server may request a moment that
// was offered some seconds ago.
func (s *Server) prepareImages(ctx context.Context) error {
	earlier, exists := presentOf(s.cfg.Recordings())
	for ctx.Err() == nil {
		pause := time.Second
		present, presentExists := presentOf(s.cfg.Recordings())
		if exists {
			pause = max(pause, s.protocol.lag)
			err := s.cfg.Images.Prepare(ctx, earlier.view, earlier.recorded)
			if err != nil && ctx.Err() == nil && s.MayLog(retransmit.ReadFailed) {
				s.cfg.Log.Warn("the books for snapshots could not be prepared", "recording", earlier.view.Ref().String(), "error", err)
			}
		}
		earlier = present
		exists = presentExists
		_ = mcast.Sleep(ctx, pause) // The loop checks ctx.
	}
	return nil
}

// imageAt builds an image. Only transferList may call it, which accounts for the memory; all others use withImage.
func (s *Server) imageAt(ctx context.Context, m moment) (*book.Image, error) {
	image, err := m.image(ctx, s.cfg.Images)
	if err != nil {
		return nil, fmt.Errorf("no snapshot of %v before message %d: %w", m.view.Ref(), m.next, err)
	}
	return image, nil
}

// callSnapshotHook shows an accepted snapshot to Config.RequestHook, which observes all requests. Refusals reach it through
// countSnapshot.
func (s *Server) callSnapshotHook(v *store.View, next moldcast.Seq) {
	s.cfg.RequestHook.Permits(retransmit.Exchange{Session: v.Ref().Session, Why: retransmit.NoReason, IsSnapshot: true, Next: next})
}

// countSnapshot enters the outcome of a request for a snapshot in the statistics, and warns of a failure.
func (s *Server) countSnapshot(client netip.Addr, err error) {
	why := reasonOf(err)
	s.record(client, moldcast.Request{}, retransmit.Exchange{Why: why, Err: err, IsSnapshot: true})
	s.warn(client, why, err)
}

// An encoder passes each frame of a snapshot to emit, which must not keep it.
type encoder func(image *book.Image, emit func(frame []byte))

// beginSnapshot sends a snapshot while the caller goes on with the heartbeats. It closes the connection
// after a failure, so that a client never takes a part for the whole.
func (c *conn) beginSnapshot(m moment, encode encoder) {
	c.isSending.Store(true)
	c.sender.Go(func() {
		err := c.sendSnapshot(m, encode)
		c.server.countSnapshot(c.host, err)
		if err != nil {
			c.socket.Close()
		}
	})
}

func (c *conn) sendSnapshot(m moment, encode encoder) error {
	if err := c.waitForRate(); err != nil {
		return err
	}
	return c.server.withImage(c.life, m, c.socket, func(image *book.Image) error {
		c.server.callSnapshotHook(m.view, image.Next)
		return c.stream(image, encode)
	})
}

// stream encodes an image and writes it in chunks. Each chunk ends with a whole frame, so that a heartbeat may be sent
// between two writes.
func (c *conn) stream(image *book.Image, encode encoder) (err error) {
	var chunk []byte
	size := 0
	encode(image, func(frame []byte) {
		if len(chunk) >= chunkSize {
			if err == nil { // The encoder cannot be stopped, so after a failure the rest is discarded.
				err = c.write(chunk)
			}
			chunk = chunk[:0]
		}
		chunk = append(chunk, frame...)
		size += len(frame)
	})
	if err != nil {
		return err
	}
	c.server.Streamed(c.host, len(image.Orders), size)

	// isSending is cleared before the last write, because a client may request another snapshot as soon as it has read the
	// last frame. The write lock (the token in c.writing) is held meanwhile, so that the response to such a request cannot
	// overtake that frame.
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	c.isSending.Store(false)
	return c.writeWithToken(chunk)
}
