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

// This file has the calls to a running capture that concern a whole journal or session, and so need no open Recording. Another
// process makes them, over the Unix socket that the capture has for each channel. If no capture runs, they do nothing.

// sealLimit is how long Seal waits for a busy capture.
const sealLimit = 10 * time.Minute

// Seal makes each running capture of an archive seal its journal, which turns the newest messages into immutable segments. It
// waits until they have done so.
func Seal(ctx context.Context, a *store.Archive) (err error) {
	ctx, cancel := context.WithTimeout(ctx, sealLimit)
	defer cancel()
	dir, err := a.Disk()
	if err != nil {
		return nil // No capture runs in a bucket.
	}
	names, _ := dir.List(store.SocketDir) // Without that folder, no capture runs.

	// The channels of one process share a journal. They all get the same ID, so that the journal is sealed only once.
	requestID := time.Now().UnixNano()
	for _, name := range names {
		if channel, isSocket := strings.CutSuffix(name, socketSuffix); isSocket {
			err = errors.Join(err, DialerOf(a).call(ctx, channel, "Seal", requestID))
		}
	}
	return err
}

// A Session names a session of one unit (a separately numbered stream) of a channel. It includes all takes of the session:
// each restart of the sender begins a new take, which has its own recording.
type Session struct {
	Name moldcast.Session // is ignored in a feed without session names
	Unit uint32
}

// Reload makes a running capture close the takes of a session. With its next packet, the capture looks up again which take it
// must continue. A repair calls it when it adds or replaces takes.
func Reload(ctx context.Context, dial Dialer, channel string, s Session) error {
	return dial.call(ctx, channel, "Reload", s)
}

// call calls a method of the capture of a channel. It is no error if no capture listens.
func (dial Dialer) call(ctx context.Context, channel, method string, argument any) error {
	conn, err := dial(channel)
	if err != nil {
		return nil // A killed capture has left the socket behind.
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return rpc.NewClient(conn).Call(service+"."+method, argument, nil)
}
