package remote

import (
	"context"
	"errors"
	"net/rpc"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// This file has the calls to a running capture that change no single recording, and so need no Recording. If no capture runs,
// they do nothing.

// sealLimit is how long Seal waits for a busy capture.
const sealLimit = 10 * time.Minute

// Seal makes each running capture of an archive seal its journal, and waits for that.
func Seal(ctx context.Context, a *store.Archive) (err error) {
	ctx, cancel := context.WithTimeout(ctx, sealLimit)
	defer cancel()
	dir, err := a.Disk()
	if err != nil {
		return nil // No capture runs in a bucket.
	}
	names, _ := dir.List(store.SocketDir) // Without that folder, no capture runs.
	request := time.Now().UnixNano()      // The channels of one process share a journal, and seal it once for each value.
	for _, name := range names {
		if channel, isSocket := strings.CutSuffix(name, socketSuffix); isSocket {
			err = errors.Join(err, DialerOf(a).call(ctx, channel, "Seal", request))
		}
	}
	return err
}

// A Session names a session of one unit of a channel, with all its takes.
type Session struct {
	Name moldcast.Session // is ignored in a feed without session names
	Unit uint32
}

// Reload makes a running capture close the takes of a session. The next packet loads the current one.
func Reload(ctx context.Context, dial Dialer, channel string, s Session) {
	_ = dial.call(ctx, channel, "Reload", s) // A capture of version 1.1 may then begin a needless take.
}

func (dial Dialer) call(ctx context.Context, channel, method string, argument any) error {
	conn, err := dial(channel)
	if err != nil {
		return nil // A killed capture has left the socket behind.
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return rpc.NewClient(conn).Call(service+"."+method, argument, nil)
}
