package venue

import (
	"context"
	"errors"
	"log/slog"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/store"
)

// Images is the source of snapshots, such as books.Images. It must be safe for concurrent use.
type Images interface {
	// At returns the books of a recording after all messages below next.
	At(ctx context.Context, v *store.View, next moldcast.Seq) (*book.Image, error)

	// Prepare makes At fast from next on. A snapshot at an earlier message costs more.
	Prepare(ctx context.Context, v *store.View, next moldcast.Seq) error
}

// NewSnapshots returns a Server of GLIMPSE for MoldUDP64, or the spin server of one unit for Cboe.
// It needs Config.Images and Sockets.TCP. A spin server serves the first of Config.Recordings.
func NewSnapshots(cfg Config) (*Server, error) { return nil, errors.ErrUnsupported }

// Loop sends CME's snapshot loop without orders, which lets a handler start.
type Loop struct {
	Recordings  func() []Recording // as in Config
	Channel     uint32             // the venue's number; 0 if it is unknown
	Snapshots   mcast.Socket
	Definitions mcast.Socket // may be nil
	Log         *slog.Logger
}

// Run sends until ctx is done, and then closes the sockets.
func (l *Loop) Run(ctx context.Context) error { return errors.ErrUnsupported }
