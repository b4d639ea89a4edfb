package receiver_test

import (
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/receivertest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
)

// A slowDisk is a consumer that can compare only the answers below a sequence.
type slowDisk struct {
	readBelow moldcast.Seq
	handled   []string
}

func (d *slowDisk) Deliver(_ moldcast.Instant, answers []fill.Answer) fill.Receipt {
	p := answers[0]
	if p.First >= d.readBelow {
		return fill.Repeat
	}
	d.handled = append(d.handled, string(p.Msgs.Next()))
	return fill.Continue
}

func (*slowDisk) Finish(moldcast.Instant, fill.Request, gap.Outcome) {}

// After a restart, each answer of a proof needs a read. If those answers were dropped, the
// server would seem to be silent, and the discontinuity would stay unchecked.
func TestAnswersOfAServerWaitForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := netip.MustParseAddrPort("127.0.0.1:9")
		network := mcasttest.NewNetwork(mcasttest.Config{})
		cfg := receiver.Config{Servers: []receiver.Server{{Addr: mcast.At(server)}}, Requests: must(network.Listen(mcast.ListenConfig{}))}
		cfg.EnsureDefaults()
		inbox := mcast.NewInbox()
		defer inbox.Close()
		sources := must(receiver.OpenSources(cfg, inbox))
		disk := new(slowDisk)
		defer sources.Start(disk)()

		var buffer []byte // The inbox reuses its memory too.
		for q := moldcast.Seq(1); q <= 3; q++ {
			buffer = append(buffer[:0], packet("", q, q+1)...)
			sources.Receive(cfg.Clock.Now(), &mcast.Datagram{Line: moldcast.AnswerLine, Src: server, Data: buffer})
		}
		for _, readBelow := range []moldcast.Seq{0, 2, 3, 3} {
			disk.readBelow = readBelow
			sources.RunCalls()
		}
		time.Sleep(time.Minute) // The server may have restarted since its last answer.
		disk.readBelow = 4
		sources.RunCalls()
		if want := []string{receivertest.Body(1), receivertest.Body(2)}; !slices.Equal(disk.handled, want) {
			t.Errorf("handled %q, want %q", disk.handled, want)
		}
	})
}
