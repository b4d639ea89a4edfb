package listener_test

import (
	"context"
	"fmt"
	"log"

	"github.com/moldtape/moldtape/moldcast/listener"
)

func Example() {
	in, err := listener.Open(listener.Config{
		Group: "239.255.0.1:26400", Interface: "lo", From: 1,
		OnMessage: func(m listener.Message) error { fmt.Println(m.Seq, len(m.Data)); return nil },
		OnLoss:    func(l listener.Loss) error { fmt.Println("lost", l.First, l.Last); return nil },
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("listening on", in.Addr())
	fmt.Println("ended:", in.Run(context.Background()))
}
