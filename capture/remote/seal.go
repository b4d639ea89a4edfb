package remote

import (
	"context"
	"errors"
	"io/fs"
	"net/rpc"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/moldtape/moldtape/store"
)

// sealLimit is how long Seal waits for a busy capture, or for a repair that uses its socket.
const sealLimit = 10 * time.Minute

// Seal makes each running capture of an archive seal its journal, and waits for that.
func Seal(ctx context.Context, a *store.Archive) (err error) {
	ctx, cancel := context.WithTimeout(ctx, sealLimit)
	defer cancel()
	sockets, _ := fs.Glob(os.DirFS(filepath.Join(a.Dir(), store.SocketDir)), "*"+socketSuffix) // The pattern is valid.
	request := time.Now().UnixNano()                                                           // The channels of one process share a journal, and seal it once for each value.
	for _, socket := range sockets {
		conn, dialErr := dial(a, strings.TrimSuffix(socket, socketSuffix))
		if dialErr != nil {
			continue // A killed capture has left the socket behind.
		}
		stop := context.AfterFunc(ctx, func() { conn.Close() })
		err = errors.Join(err, rpc.NewClient(conn).Call(service+".Seal", request, nil))
		stop()
		conn.Close()
	}
	return err
}
