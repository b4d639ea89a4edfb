// keep measures the size and speed of the archive beside its peers: goals 3, 4
// and 8. Each arm is a process on one core; its client runs on another.
//
//	keep compare [flags]           runs all arms and prints the goals
//	keep store DIR SECONDS FEED    stores a feed in an archive and seals it
//	keep append DIR SECONDS        appends noise to a file, with fdatasync
//	keep nats DIR                  runs JetStream until stdin ends, then prints its CPU time
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/cmd/internal/bench/peers/jetstream"
	"github.com/moldtape/moldtape/store"
)

func main() {
	err := errors.New("want compare, store, append or nats")
	if len(os.Args) > 2 || len(os.Args) > 1 && os.Args[1] == "compare" {
		args := os.Args[2:]
		switch os.Args[1] {
		case "compare":
			err = compare(args)
		case "nats":
			err = serveNATS(args[0])
		case "store", "append":
			err = arm(os.Args[1], args)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "keep:", err)
		os.Exit(1)
	}
}

// kept is the result that an arm prints.
type kept struct {
	Messages, Bytes float64 // a second, until they are durable
	CPU             float64 // µs a message

	SealedMessages, SealedCPU float64 // the same, including the seal
	SealBytes                 float64 // raw bytes that one second of CPU time seals
}

func arm(name string, args []string) error {
	if len(args) < 2 {
		return errors.New("want DIR and SECONDS")
	}
	n, err := strconv.ParseFloat(args[1], 64)
	if err != nil {
		return err
	}
	dir, d := filepath.Join(args[0], "arm"), time.Duration(n*1e9)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var k kept
	switch name {
	case "append":
		k.Bytes, err = bench.AppendSynced(context.Background(), dir, d)
	default:
		if len(args) != 3 {
			return errors.New("want FEED")
		}
		k, err = stored(filepath.Join(dir, "archive"), d, args[2])
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(k)
}

// full is how many messages of the generator fill a packet.
const full = 42

// feedOf is what arms store: of "full" packets, of "4" messages a packet, or
// "noise", which cannot be compressed.
func feedOf(name string) (*bench.Feed, error) {
	switch name {
	case "full":
		return bench.Generated(24<<20/32, full), nil
	case "4":
		return bench.Generated(24<<20/32, 4), nil
	case "noise":
		return bench.NoiseFeed(1<<14, 1400), nil
	}
	return nil, fmt.Errorf("feed %q: want full, 4 or noise", name)
}

func stored(dir string, d time.Duration, feed string) (k kept, err error) {
	f, err := feedOf(feed)
	if err != nil {
		return k, err
	}
	s, err := bench.MeasureStore(context.Background(), dir, store.Options{}, f, d, 0)
	if err != nil {
		return k, err
	}
	n, raw := float64(s.Messages), float64(s.Raw)
	return kept{
		Messages: n / s.Took.Seconds(), Bytes: raw / s.Took.Seconds(), CPU: s.CPU.Seconds() * 1e6 / n,
		SealedMessages: n / (s.Took + s.SealTook).Seconds(), SealedCPU: (s.CPU + s.SealCPU).Seconds() * 1e6 / n,
		SealBytes: raw / s.SealCPU.Seconds(),
	}, nil
}

func serveNATS(dir string) error {
	url, stop, err := jetstream.Serve(dir, true)
	if err != nil {
		return err
	}
	defer stop()
	before := bench.CPU()
	fmt.Println(url)
	_, _ = io.Copy(io.Discard, os.Stdin)
	fmt.Println((bench.CPU() - before).Nanoseconds())
	return nil
}
