package publisher_test

import (
	"context"
	"fmt"
	"log"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/listener"
	"github.com/moldtape/moldtape/moldcast/publisher"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// This example publishes a message on the loopback interface, and receives it.
func Example() {
	ctx, group := context.Background(), netip.MustParseAddrPort("239.255.0.1:0") // Port 0 selects a free port.
	inboxes, err := mcast.OpenInboxes([][]mcast.ListenConfig{{{Addr: group, Interface: "lo"}}}, mcast.UDPBackend)
	check(err)
	defer inboxes[0].Close()
	in, err := listener.New(receiver.Config{}, inboxes[0], listener.Delivery{
		Messages: func(p moldcast.Piece) error {
			for seq := p.First; p.Msgs.Len() > 0; seq++ {
				fmt.Printf("message %d has type %c\n", seq, p.Msgs.Next()[0])
			}
			return nil
		},
	})
	check(err)

	session, err := moldcast.ParseSession("DAY1")
	check(err)
	out, err := mcast.Dial(mcast.SendConfig{Addr: inboxes[0].Line(0).Addr, Interface: "lo"})
	check(err)
	sender, err := publisher.New(publisher.Config{Sender: moldcast.SenderConfig{Session: session}, Out: out})
	check(err)
	go func() { check(sender.Run(ctx, itchgen.NewInput(1, 1))) }() // An input needs only Next() ([]byte, error).
	check(in.Run(ctx))                                             // It returns after End of Session.
	// Output: message 1 has type S
}
