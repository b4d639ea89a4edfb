package journal_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/journal"
)

func TestFullGateIsBusy(t *testing.T) {
	g := journal.NewGate(10, false, time.Now)
	g.Add(9)
	Check(g.Admit())
	g.Add(1)
	WantError(t, g.Admit(), journal.ErrBusy)
	g.Written(1)
	Check(g.Admit())
}

func TestFullGateWaitsForRoomOrAnError(t *testing.T) {
	for _, c := range []struct {
		release func(*journal.Gate)
		want    error
	}{
		{func(g *journal.Gate) { g.Written(1) }, nil},
		{func(g *journal.Gate) { g.Refuse(io.ErrShortWrite) }, io.ErrShortWrite},
		{func(g *journal.Gate) { g.Fail(io.ErrClosedPipe) }, io.ErrClosedPipe},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := journal.NewGate(10, true, time.Now)
			g.Add(11)
			results := make(chan error, 2)
			for range 2 {
				go func() { results <- g.Admit() }()
			}
			synctest.Wait()
			g.Written(1)
			synctest.Wait()
			Equal(t, "admitted without room", len(results), 0)
			c.release(g)
			WantError(t, <-results, c.want)
			WantError(t, <-results, c.want)
		})
	}
}

func TestRefusalEndsButFailureIsFinal(t *testing.T) {
	g := journal.NewGate(10, false, time.Now)
	g.Refuse(io.ErrShortWrite)
	WantError(t, g.Admit(), io.ErrShortWrite)
	Check(g.Err())
	g.Refuse(nil)
	Check(g.Admit())

	g.Fail(io.ErrClosedPipe)
	g.Fail(io.ErrShortWrite)
	g.Refuse(nil)
	WantError(t, g.Admit(), io.ErrClosedPipe)
	WantError(t, g.Err(), io.ErrClosedPipe)
}
