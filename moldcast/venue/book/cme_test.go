package book_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
	"github.com/moldtape/moldtape/moldcast/venue/mdp/mdptest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// Whatever one packet holds, a client that follows the changes has the levels of the books, and so has a checkpoint.
func FuzzCMEPacket(f *testing.F) {
	schema, err := fields.ParseSchema(mdptest.Schema)
	if err != nil {
		f.Fatal(err)
	}
	protocol, _ := fields.Detect(moldcast.Feed{Name: feed.CMEName}, nil, schema)
	cfg := book.Config{Protocol: protocol, Definition: func(int32) (mdp.Definition, bool) { return mdp.Definition{}, false }}
	venue := mdptest.NewVenue(envtest.Rand(1, 2), time.Unix(1.8e9, 0))
	venue.Define()
	venue.SetStatus("ES", 21)
	venue.Run(40)
	for i, packet := range venue.Packets {
		f.Add(uint8(i), packet)
		f.Add(uint8(i), packet[:len(packet)/2])
	}
	f.Fuzz(func(t *testing.T, at uint8, packet []byte) {
		packets := slices.Clone(venue.Packets)
		packets[int(at)%len(packets)] = packet
		bs, d := book.New(cfg), book.NewDecoder(cfg)
		followed := make([]book.Levels, len(packet)+10)
		follow := func(e *book.Event) {
			for _, c := range e.Changes {
				followed[e.Book.Index].Set(c.Side, c.Level)
			}
		}
		for i, data := range packets {
			var m book.Message
			for d.Decode(&m, data, moldcast.Seq(i+1), new(moldcast.Piece)); !m.IsLast(); d.DecodeMore(&m) {
				bs.ApplyPart(&m, d, follow)
			}
			bs.ApplyPart(&m, d, follow)
		}
		round := recovery.CMERound{Version: 13, Instruments: bs.Image(1, 1).Instruments}
		for _, datagram := range slices.Concat(round.Orders(), round.Definitions()) {
			if err := (feed.CME{}).Parse(datagram, new(feed.Packet)); err != nil {
				t.Fatal(err)
			}
		}
		loaded, err := book.Load(cfg, bs.Save())
		if err != nil {
			t.Fatal(err)
		}
		for i, b := range bs.All() {
			for side := range book.Ask + 1 {
				want := b.Top(side, 0)
				if !slices.Equal(followed[b.Index].Top(side, 0), want) || !slices.Equal(loaded.All()[i].Top(side, 0), want) {
					t.Fatalf("%s has %v, but its client has %v", b.Symbol, want, followed[b.Index].Top(side, 0))
				}
			}
		}
	})
}
