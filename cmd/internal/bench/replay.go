package bench

import (
	"context"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
)

// replay is the part "replay" of the benchmark. It replays the feed over the loopback interface twice: at Options.Rate, to
// measure how late packets are sent, and at top speed.
// A run has the Options of the benchmark, and r.add appends one figure to its report.
func (r *run) replay(ctx context.Context) error {
	a, stored, err := r.openSealed(ctx) // a new archive with one recording of the feed, and the number of its messages
	if err != nil {
		return err
	}
	defer a.Close()
	v, err := a.LoadOne(recording, store.FilesOnly)
	if err != nil {
		return err
	}
	// This socket receives nothing. It reserves a port that no other receiver uses.
	reserved, err := mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:0")})
	if err != nil {
		return err
	}
	defer reserved.Close()
	out, err := mcast.DialInOrder(mcast.SendConfig{Addr: netip.AddrPortFrom(group, reserved.LocalAddr().Port()), Interface: loopback})
	if err != nil {
		return err
	}
	defer out.Close()

	// play replays as many packets as packetRate sends in Options.Time, but at least two. If the recording has fewer messages
	// than that, it is repeated.
	play := func(pacing pace.Config, packetRate float64) (replay.Report, error) {
		messages := int((2 + packetRate*r.Time.Seconds()) * r.Feed.messagesPerPacket())
		within := moldcast.Range{First: 1, Next: moldcast.Seq(1 + min(messages, stored))}
		player, err := replay.New(replay.Config{
			Streams: []replay.Stream{{Session: Session, Sender: out, View: v, Range: within}},
			Pace:    pacing, Loop: max(1, messages/stored), Log: r.Log,
		})
		if err != nil {
			return replay.Report{}, err
		}
		return player.Run(ctx)
	}
	messageRate := r.Rate * r.Feed.messagesPerPacket()
	paced, err := play(pace.Config{Rate: messageRate}, r.Rate)
	if err != nil {
		return err
	}
	lateness := "lateness at " + Number(r.Rate) + " packets/s"
	r.add(lateness+", p50", paced.PacingError.P50*1e6, "µs")
	r.add(lateness+", p99", paced.PacingError.P99*1e6, "µs")
	r.add(lateness+", drift", paced.Drift*1e6, "µs")
	const usualTopSpeed = 400_000 // packets per second; it decides only how many are sent
	fastest, err := play(pace.Config{Max: true}, usualTopSpeed)
	r.add("top speed", fastest.PacketRate, "packets/s")
	return err
}
