package cli

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
)

// exitIfStalled ends a capture that writes nothing for blockedLimit after SIGTERM. A disk that
// is only slow gets all the time that it needs. The archive is nil until it is open.
func (e *env) exitIfStalled(archive *atomic.Pointer[store.Archive]) (stop func()) {
	returned := make(chan struct{})
	health := func() store.Health {
		if a := archive.Load(); a != nil {
			return a.Health()
		}
		return store.Health{}
	}
	context.AfterFunc(e.hurry, func() {
		for {
			before := health()
			select {
			case <-returned:
				return
			case <-time.After(blockedLimit):
			}
			if now := health(); now.Writes == before.Writes {
				e.exitStalled(now)
			}
		}
	})
	return func() { close(returned) }
}

func (e *env) exitStalled(h store.Health) {
	const format = "moldtape: stopped without a last sync, because nothing was written to %s for %v; messages that are not durable are lost (%s in memory); " +
		"check the disk, and look for a moldtape process that is suspended\n"
	e.stderr.Finish(fmt.Sprintf(format, e.cfg.ArchiveName(), blockedLimit, term.Bytes(uint64(h.Waiting))), stderrHurry)
	os.Exit(exitFault)
}
