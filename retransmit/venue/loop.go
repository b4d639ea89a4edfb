package venue

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

const loopPause = 100 * time.Millisecond // between two rounds

// Loop sends CME's snapshot loop without orders, which lets a handler start.
type Loop struct {
	Recordings  func() []Recording // as in Config
	Channel     uint32             // the venue's number; 0 if it is unknown
	Snapshots   mcast.Socket
	Definitions mcast.Socket // may be nil
	Log         *slog.Logger
}

// Run sends until ctx is done.
func (l *Loop) Run(ctx context.Context) error {
	warning := rate.Sometimes{Interval: time.Minute}
	for ctx.Err() == nil {
		if err := l.sendRound(); err != nil {
			warning.Do(func() { l.Log.Warn("a packet of the snapshot loop could not be sent", "error", err) })
		}
		_ = mcast.Sleep(ctx, loopPause) // The loop checks ctx.
	}
	return nil
}

func (l *Loop) sendRound() error {
	present, exists := presentOf(l.Recordings())
	if !exists {
		return nil
	}
	t := present.view.EstimateTime(max(present.next-1, 1))
	if l.Definitions != nil {
		if _, err := l.Definitions.Send([][]byte{recovery.CMEDefinition(l.Channel, t)}); err != nil {
			return err
		}
	}
	_, err := l.Snapshots.Send([][]byte{recovery.CMEEmptySnapshot(present.last(), t)})
	return err
}
