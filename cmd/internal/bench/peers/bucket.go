package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// This file measures goal 14: what it costs to start a replay or a server whose archive lies in a distant bucket. The object
// store runs in this process. It delays each request, and counts them. Each command begins with an empty cache.

const (
	bucketName  = "tape"
	bucketDelay = 30 * time.Millisecond
	bucketDir   = "bucket" // has the local archives, and the cache of the commands

	servedChannels = 26
	segmentsADay   = 2
)

// firstDay is the time at which the first session of an uploadedPlant begins.
var firstDay = time.Date(2026, 1, 5, 9, 0, 0, 0, time.UTC)

// An objectStore is an S3 server in memory.
type objectStore struct {
	server    http.Server
	isDistant atomic.Bool // Each request takes bucketDelay.
	requests  atomic.Int64
}

// startObjectStore also sets the variables that lead this process and its children to the store.
func startObjectStore() *objectStore {
	memory := s3mem.New()
	check(memory.CreateBucket(bucketName))
	fake := gofakes3.New(memory).Server()
	o := new(objectStore)
	o.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		o.requests.Add(1)
		if o.isDistant.Load() {
			time.Sleep(bucketDelay)
		}
		fake.ServeHTTP(w, r)
	})
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() { _ = o.server.Serve(listener) }() // Close ends it.
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL_S3": "http://" + listener.Addr().String(), "AWS_REGION": "us-east-1",
		"AWS_ACCESS_KEY_ID": "bench", "AWS_SECRET_ACCESS_KEY": "bench",
	} {
		check(os.Setenv(name, value))
	}
	return o
}

// An uploadedPlant is an archive with one session for each channel and day. It lies in a directory, and in the bucket.
type uploadedPlant struct {
	name                     string
	channels, days, messages int // the messages are those of one segment
}

func (p uploadedPlant) dir() string { return filepath.Join(bucketDir, p.name) }
func (p uploadedPlant) url() string { return "s3://" + bucketName + "/" + p.name }

func (p uploadedPlant) ref(channel, day int) store.Ref {
	session := must(moldcast.ParseSession(fmt.Sprintf("D%dC%d", day, channel)))
	return store.Ref{Channel: fmt.Sprint("c", channel), Session: session, Take: 1}
}

// write records the plant. It uploads after each seal, as a capture does, so the audit log has as many pieces.
func (p uploadedPlant) write() {
	ctx := context.Background()
	feed := bench.Generate(p.messages, medium.messages)
	a := must(bucket.OpenWriter(p.dir(), bucket.Options{Batch: true, URL: p.url()}))
	defer a.Close()
	for day := range p.days {
		for segment := range segmentsADay {
			for channel := range p.channels {
				r := must(a.Record(p.ref(channel, day)))
				appendFeed(r, feed, segment, firstDay.AddDate(0, 0, day))
				check(r.Close())
			}
			check(a.Seal(ctx, nil))
			check(bucket.Upload(ctx, a, nil))
		}
	}
}

// appendFeed appends one repetition of a feed to a session that has begun at a time.
func appendFeed(r *store.Recording, feed *bench.Feed, repetition int, began time.Time) {
	shift := moldcast.StampOf(began) - feed.Packet(0).Time
	for i := range feed.Pieces {
		p := feed.Packet(repetition*len(feed.Pieces) + i)
		p.Time += shift
		p.Arrival = p.Time
		must(r.Append(p))
	}
}

// bucket measures goal 14. A brief run has a tenth of the channels and days.
func (s *benchmark) bucket() {
	pinSelf(bothCores)
	check(os.MkdirAll(bucketDir, 0o700))
	defer removeAll(bucketDir)
	objects := startObjectStore()
	defer objects.server.Close()
	atMost := func(n int) int { return min(n, s.scaled(n)) }
	// A segment of the replay is so large that its index and its first block need a request each.
	replayed := uploadedPlant{name: "replayed", channels: atMost(plantChannels), days: 1, messages: atMost(100_000)}
	served := uploadedPlant{name: "served", channels: servedChannels, days: atMost(60), messages: 100}
	replayed.write()
	served.write()
	objects.isDistant.Store(true)

	measurement := func() []float64 {
		return []float64{startOfReplay(replayed.dir()), startOfReplay(replayed.url()), objects.startOfServer(served)}
	}
	const fromDisk, fromBucket, requests = 0, 1, 2 // the figures of a measurement
	m := s.medians(measurement)[0]
	replay := row{
		figure: fmt.Sprintf("start of a replay of %d channels from a bucket %v away", replayed.channels, bucketDelay),
		unit:   " s", own: m[fromBucket], lowerIsBetter: true,
	}
	server := row{
		figure: fmt.Sprintf("requests to a bucket for a cold start of `retransmit`, after %d days of %d channels", served.days, served.channels),
		own:    m[requests], lowerIsBetter: true,
	}
	s.add(replay.beside("from disk", m[fromDisk]).withGoal(14, 2))
	s.add(server.withGoal(14, 335))
}

// startCold starts a command with an empty cache.
func startCold(archive string, args ...string) *process {
	cache := must(filepath.Abs(filepath.Join(bucketDir, "cache")))
	removeAll(cache)
	argv := moldtape(archive, args...)
	return start(bothCores, append([]string{"env", "CACHE_DIRECTORY=" + cache}, argv...))
}

// startOfReplay returns the seconds from the start of the process to its first message.
func startOfReplay(archive string) float64 {
	receiver := must(net.ListenPacket("udp", "127.0.0.1:0"))
	defer receiver.Close()
	p := startCold(archive, "replay", firstDay.Format(time.DateOnly), "--tz", "UTC", "--group", receiver.LocalAddr().String())
	defer p.kill()
	began := time.Now()
	check(receiver.SetReadDeadline(began.Add(patience)))
	datagram := make([]byte, moldcast.MaxDatagram)
	for size := 0; size <= moldcast.HeaderSize; { // Heartbeats come before the replay has read its messages.
		var err error
		size, _, err = receiver.ReadFrom(datagram)
		if err != nil {
			p.fail(err)
		}
	}
	return time.Since(began).Seconds()
}

// startOfServer returns the requests that the store receives until a server is ready.
func (o *objectStore) startOfServer(plant uploadedPlant) float64 {
	before := o.requests.Load()
	p := startCold(plant.url(), "retransmit", "--listen", "127.0.0.1:0")
	defer p.kill()
	p.await(moldtapeReady)
	return float64(o.requests.Load() - before)
}
