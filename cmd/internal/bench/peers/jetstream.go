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

// answer measures how many requests are answered per second, from memory and from the disk. Both servers hold the same messages,
// run on one core, and have the same number of requests in flight.
func (s *benchmark) answer() {
	pinSelf(ownCore)
	feed := bench.Generate(s.backlog/2, medium.messages)
	writeArchive(feed, feed.Messages)
	defer os.RemoveAll(jetStreamDir)
	withJetStream(func(j jetStream) {
		j.publish(feed)
		j.server.stop(os.Interrupt) // It writes the rest to the disk.
	})
	s.answerHot(min(200_000, feed.Messages))
	s.answerCold(feed)
}

const directGets = "NATS JetStream, direct gets"

// withRequestServer runs a new server of the archive while use runs. The client requests only so many first messages.
func withRequestServer(messages int, use func(*process, bench.Requester)) {
	client := bench.Requester{Server: netip.MustParseAddrPort("127.0.0.1:27711"), Messages: messages}
	argv := moldtape(archiveDir, "retransmit", "--listen", client.Server.String(), "--set", "rate_per_client=0", "--set", "rate_total=0")
	server := serve(argv, moldtapeReady)
	defer server.kill()
	use(server, client)
}

func (s *benchmark) answerHot(messages int) {
	withRequestServer(messages, func(_ *process, client bench.Requester) {
		withJetStream(func(j jetStream) {
			own := func(count int) bench.AnswerRates {
				return must(client.FromMemory(context.Background(), s.length, count))
			}
			full := own(bench.FullPacket)
			batch := int(full.Messages / full.Requests) // what a packet holds
			m := s.medians(
				func() []float64 { return []float64{own(1).Requests, own(bench.FullPacket).Requests} },
				func() []float64 {
					return []float64{j.atRandom(messages, 1, s.length), j.atRandom(messages, batch, s.length)}
				})
			s.add(row{figure: "requests/s for one message, from memory", own: m[0][0], tool: directGets, other: m[1][0], limit: 1.7})
			s.add(row{figure: "requests/s for a full packet, from memory", own: m[0][1], tool: fmt.Sprintf("batch gets of %d", batch), other: m[1][1], limit: 2})
		})
	})
}

// answerCold starts each server anew, and requests one message of each block of our archive, one after the other. The blocks
// of JetStream are larger and not compressed, so only some of its requests read the disk.
func (s *benchmark) answerCold(feed *bench.Feed) {
	step := feed.ColdStep()
	requests := (feed.Messages + step - 1) / step
	m := s.medians(
		func() (figures []float64) {
			withRequestServer(feed.Messages, func(server *process, client bench.Requester) {
				before := server.cpu()
				rate := must(client.OneByOne(context.Background(), step)).Requests
				figures = []float64{rate, 1e3 * (server.cpu() - before).Seconds() / float64(requests)}
			})
			return figures
		},
		func() (figures []float64) {
			withJetStream(func(j jetStream) {
				figures = []float64{j.get(1, 1, func(i int) (int, bool) { return 1 + i*step, i < requests })}
			})
			return figures
		})
	s.add(row{figure: "requests/s for one message, from the disk", own: m[0][0], tool: directGets, other: m[1][0]})
	s.add(row{figure: "CPU time of such a request", unit: " ms", own: m[0][1], lowerIsBetter: true, limit: 1})
}

const jetStreamDir, streamName, subject = "jetstream", "PEERS", "m"

// A jetStream is a client of one stream in the file store of a NATS server.
type jetStream struct {
	server *process
	conn   *nats.Conn
	stream nats.JetStreamContext
}

// withJetStream runs a server on the tool's core, while use runs. Its stream keeps the messages of earlier calls.
func withJetStream(use func(jetStream)) {
	server := serve([]string{"nats-server", "--addr", "127.0.0.1", "--jetstream", "--store_dir", jetStreamDir}, "Server is ready")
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

// atRandom requests batches at random places among the first n messages for d, and returns the answers per second.
func (j jetStream) atRandom(n, batch int, d time.Duration) float64 {
	random, end := rand.New(rand.NewPCG(1, 2)), time.Now().Add(d)
	return j.get(bench.InFlight, batch, func(int) (int, bool) { return 1 + random.IntN(n-batch), time.Now().Before(end) })
}

// get sends requests until next returns false, and returns the answers per second. At most window of them are unanswered.
func (j jetStream) get(window, batch int, next func(i int) (seq int, more bool)) float64 {
	inbox, answers := j.conn.NewInbox(), make(chan *nats.Msg, 2*window*(batch+1))
	defer must(j.conn.ChanSubscribe(inbox, answers)).Unsubscribe()
	form := `{"seq":%d}`
	if batch > 1 {
		form = fmt.Sprintf(`{"seq":%%d,"batch":%d}`, batch)
	}
	sent, answered := 0, 0
	request := func() {
		if seq, more := next(sent); more {
			check(j.conn.PublishRequest("$JS.API.DIRECT.GET."+streamName, inbox, fmt.Appendf(nil, form, seq)))
			sent++
		}
	}
	start, timeout := time.Now(), time.After(patience)
	for range window {
		request()
	}
	for answered < sent {
		select {
		case answer := <-answers:
			endsBatch := answer.Header.Get("Status") == "204"
			if !endsBatch && answer.Header.Get("Nats-Sequence") == "" {
				j.server.fail(fmt.Errorf("a direct get returned no message: %v", answer.Header))
			}
			if endsBatch || batch == 1 {
				answered++
				request()
			}
		case <-timeout:
			j.server.fail(errors.New("it did not answer all requests"))
		}
	}
	return float64(answered) / time.Since(start).Seconds()
}
