package publisher_test

import (
	"context"
	"fmt"
	"log"

	"github.com/moldtape/moldtape/moldcast/listener"
	"github.com/moldtape/moldtape/moldcast/publisher"
)

// This example publishes two messages on the loopback interface, and receives them.
func Example() {
	in, err := listener.Open(listener.Config{
		Group: "239.255.0.1:0", Interface: "lo", From: 1, // Port 0 selects a free port.
		OnMessage: func(m listener.Message) error {
			fmt.Printf("%d %s\n", m.Seq, m.Data)
			return nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	out, err := publisher.Open(publisher.Config{Group: in.Addr(), Interface: "lo", Session: "DAY1"})
	if err != nil {
		log.Fatal(err)
	}
	defer out.Close()

	messages := make(chan []byte)
	go func() {
		if err := out.Run(context.Background(), publisher.FromChannel(messages)); err != nil {
			log.Fatal(err)
		}
	}()
	messages <- []byte("hello")
	messages <- []byte("world")
	close(messages)

	if err := in.Run(context.Background()); err != nil { // Without OnLoss, a loss is an error.
		log.Fatal(err)
	}
	// Output:
	// 1 hello
	// 2 world
}
