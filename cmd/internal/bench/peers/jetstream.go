package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/moldtape/moldtape/cmd/internal/bench"
)

// This file compares moldtape with NATS JetStream, a general message store: how fast each answers requests for old messages.

// answer measures how many requests are answered per second.
// Both servers hold the same messages, and have the same
// number of requests in flight. Moldtape answers with a full packet, JetStream with one message.
func (s *benchmark) answer() {
	feed := bench.Generate(min(200_000, s.scaled(200_000)), medium.messages)
	writeArchive(feed, feed.Messages)
	client := bench.Requester{Server: netip.MustParseAddrPort("127.0.0.1:27711"), Messages: feed.Messages}
	argv := moldtape(archiveDir, "retransmit", "--listen", client.Server.String(), "--set", "rate_per_client=0", "--set", "rate_total=0")
	defer serve(argv, moldtapeReady).kill()
	withJetStream(func(j jetStream) {
		j.publish(feed)
		m := s.medians(
			func() []float64 { return []float64{must(client.FromMemory(context.Background(), s.length)).Requests} },
			func() []float64 { return []float64{j.get(feed.Messages, s.length)} })
		s.add(row{figure: "requests answered per second, from memory", own: m[0][0], tool: "NATS JetStream, direct gets", other: m[1][0], limit: 2})
	})
}

const streamName, subject = "PEERS", "m"

// A jetStream is a client of one stream in the file store of a NATS server.
type jetStream struct {
	server *process
	conn   *nats.Conn
	stream nats.JetStreamContext
}

// withJetStream runs a server with an empty stream on the tool's core, while use runs.
func withJetStream(use func(jetStream)) {
	const dir = "jetstream"
	defer os.RemoveAll(dir)
	server := serve([]string{"nats-server", "--addr", "127.0.0.1", "--jetstream", "--store_dir", dir}, "Server is ready")
	defer server.kill()
	conn := must(nats.Connect(nats.DefaultURL))
	defer conn.Close()
	stream := must(conn.JetStream(nats.PublishAsyncMaxPending(512), nats.MaxWait(patience)))
	must(stream.AddStream(&nats.StreamConfig{
		Name: streamName, Subjects: []string{subject}, Storage: nats.FileStorage, AllowDirect: true,
	}))
	use(jetStream{server, conn, stream})
}

// publish publishes the messages of a feed one by one, and waits until all are stored.
func (j jetStream) publish(feed *bench.Feed) {
	for i, n := 0, feed.Messages; n > 0; i++ {
		for messages := feed.Packet(i).Msgs; messages.Len() > 0; n-- {
			must(j.stream.PublishAsync(subject, messages.Next(), nats.StallWait(patience)))
		}
	}
	select {
	case <-j.stream.PublishAsyncComplete():
	case <-time.After(patience):
		j.server.fail(errors.New("it did not acknowledge all messages"))
	}
}

// get requests random ones of the first n messages for d, and returns the answers per second.
func (j jetStream) get(n int, d time.Duration) float64 {
	inbox, answers := j.conn.NewInbox(), make(chan *nats.Msg, 2*bench.InFlight)
	defer must(j.conn.ChanSubscribe(inbox, answers)).Unsubscribe()
	random := rand.New(rand.NewPCG(1, 2))
	request := func() {
		check(j.conn.PublishRequest("$JS.API.DIRECT.GET."+streamName, inbox, fmt.Appendf(nil, `{"seq":%d}`, 1+random.IntN(n))))
	}
	for range bench.InFlight {
		request()
	}
	start, end := time.Now(), time.After(d)
	for answered := 0; ; answered++ {
		select {
		case answer := <-answers:
			if answer.Header.Get("Nats-Sequence") == "" {
				j.server.fail(fmt.Errorf("a direct get returned no message: %v", answer.Header))
			}
			request()
		case <-end:
			return float64(answered) / time.Since(start).Seconds()
		}
	}
}
