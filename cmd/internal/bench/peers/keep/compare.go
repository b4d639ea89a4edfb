package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/cmd/internal/bench/peers/harness"
	"github.com/moldtape/moldtape/cmd/internal/bench/peers/jetstream"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

type trials struct {
	self, dir      string
	server, client int // cores
	runs           int
	seconds        float64 // of a run
	messages       int     // of the generator, for goal 3
}

func compare(args []string) error {
	fs := flag.NewFlagSet("compare", flag.ContinueOnError)
	t := &trials{seconds: 5, messages: 1_000_000}
	fs.IntVar(&t.runs, "runs", 5, "of each arm, in turn")
	quick := fs.Bool("quick", false, "short runs")
	dir := fs.String("dir", os.TempDir(), "where the arms write")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *quick {
		t.seconds, t.messages = 1, 200_000
	}
	cores, err := harness.TwoCores()
	if err != nil {
		return err
	}
	t.server, t.client = cores[0], cores[1]
	if t.self, err = os.Executable(); err != nil {
		return err
	}
	if t.dir, err = os.MkdirTemp(*dir, "keep"); err != nil {
		return err
	}
	defer os.RemoveAll(t.dir)
	if err := harness.Pin(t.client); err != nil {
		return err
	}
	fmt.Printf("store: load %s; one core, runs of %v s, %d each, in turn; medians\n\n", harness.Load(), t.seconds, t.runs)
	harness.Head()
	for _, goals := range []func() error{t.sizes, t.corpus, t.stores, t.publish} {
		if err := goals(); err != nil {
			return err
		}
		fmt.Println()
	}
	return nil
}

// run runs an arm.
func (t *trials) run(name string, seconds float64, more ...string) (k kept, err error) {
	argv := harness.OnCore(t.server, append([]string{t.self, name, t.dir, fmt.Sprint(seconds)}, more...)...)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return k, fmt.Errorf("%s: %w", name, err)
	}
	return k, json.Unmarshal(out, &k)
}

// turns runs arms in turn.
func (t *trials) turns(runs int, seconds float64, arms ...[]string) ([][]kept, error) {
	got := make([][]kept, len(arms))
	for range runs {
		for i, a := range arms {
			k, err := t.run(a[0], seconds, a[1:]...)
			if err != nil {
				return nil, err
			}
			got[i] = append(got[i], k)
		}
	}
	return got, nil
}

func median(ks []kept, of func(kept) float64) float64 {
	var v []float64
	for _, k := range ks {
		v = append(v, of(k))
	}
	return harness.Median(v)
}

func messages(k kept) float64 { return k.Messages }

// corpus measures goal 3 with the real feeds in $MOLDTAPE_CORPUS.
func (t *trials) corpus() error {
	dir := os.Getenv("MOLDTAPE_CORPUS")
	if dir == "" {
		fmt.Println("3    no real feeds: set MOLDTAPE_CORPUS")
		return nil
	}
	feeds := regexp.MustCompile(`(?i)(nasdaq|\.itch)|deep|tops`)
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		match := feeds.FindStringSubmatch(filepath.Base(path))
		if err != nil || d.IsDir() || match == nil {
			return err
		}
		f, err := bench.ReadFeed(path)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		own, err := t.sealed(f)
		if isITCH := match[1] != ""; err != nil || !isITCH {
			return err
		}
		return own.besidePacked("messages", f.Rows, 1, "xz", "-9e")
	})
}

// size describes a sealed archive with all its files.
type size struct{ messages, bytes int }

// sealed stores and seals f, and compares its size with a compressed pcap.
func (t *trials) sealed(f *bench.Feed) (own size, err error) {
	dir := filepath.Join(t.dir, "sizes")
	defer os.RemoveAll(dir)
	if _, err := bench.MeasureStore(context.Background(), dir, store.Options{}, f, 0, f.Count); err != nil {
		return own, err
	}
	own.messages = f.Count
	if own.bytes, err = under(dir); err != nil {
		return own, err
	}
	file, err := f.Pcap()
	if err != nil {
		return own, err
	}
	fmt.Printf("     %s\n", f.Name)
	return own, own.besidePacked("pcap", file, 0.40, "zstd", "-3")
}

func (s size) each(bytes int) float64 { return float64(bytes) / float64(s.messages) }

// besidePacked compares s with what the compressor argv makes of input.
func (s size) besidePacked(name string, input []byte, most float64, argv ...string) error {
	what := fmt.Sprintf("archive : %s + %s, B a message", name, strings.Join(argv, " "))
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin = bytes.NewReader(input)
	switch out, err := cmd.Output(); {
	case errors.Is(err, exec.ErrNotFound):
		harness.Alone("3", what, "%.2f", s.each(s.bytes), argv[0]+" is not installed")
	case err != nil:
		return err
	default:
		harness.Row("3", what, "%.2f", s.each(s.bytes), s.each(len(out)), float64(s.bytes)/float64(len(out)), "≤", most)
	}
	return nil
}

// sizes measures goal 3 with generated messages, also beside JetStream.
func (t *trials) sizes() error {
	f := bench.Generated(t.messages, 4)
	own, err := t.sealed(f)
	if err != nil {
		return err
	}
	nats := filepath.Join(t.dir, "nats")
	if _, _, err := t.natsStores(nats, f, f.Count, time.Hour); err != nil {
		fmt.Fprintln(os.Stderr, err)
		harness.Alone("3", "archive : JetStream with S2", "%.2f", own.each(own.bytes), "the peer does not start here")
		return os.RemoveAll(nats)
	}
	n, err := under(nats)
	if err := errors.Join(err, os.RemoveAll(nats)); err != nil {
		return err
	}
	harness.Beside("3", "archive : JetStream with S2, B a message", "%.2f", own.each(own.bytes), own.each(n))
	return nil
}

// under is how many bytes the files below a directory have.
func under(dir string) (n int, err error) {
	return n, filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		i, err := d.Info()
		if err == nil {
			n += int(i.Size())
		}
		return err
	})
}

// natsStores has JetStream keep messages of f, count of them or those of a
// time: how many a second, and its CPU, in µs a message.
func (t *trials) natsStores(dir string, f *bench.Feed, count int, d time.Duration) (perSecond, cpu float64, err error) {
	s, url, err := harness.Start(harness.OnCore(t.server, t.self, "nats", dir))
	if err != nil {
		return 0, 0, err
	}
	began, n := time.Now(), 0
	feed := &bench.Endless{Feed: f}
	var msgs moldcast.Messages
	err = jetstream.Publish(url, func() ([]byte, bool) {
		if n == count || n%1024 == 0 && time.Since(began) > d {
			return nil, false
		}
		if msgs.Len() == 0 {
			msgs = feed.Next().Msgs
		}
		n++
		return msgs.Next(), true
	})
	took := time.Since(began)
	ns, serr := s.End()
	return float64(n) / took.Seconds(), float64(ns) / 1e3 / float64(max(n, 1)), errors.Join(err, serr)
}

// stores measures the journal beside a plain file, and goal 4.
func (t *trials) stores() error {
	got, err := t.turns(t.runs, t.seconds, []string{"store", "noise"}, []string{"append"}, []string{"store", "full"})
	if err != nil {
		return err
	}
	mb := func(k kept) float64 { return k.Bytes / 1e6 }
	harness.Beside("–", "journal : append + fdatasync, MB/s", "%.0f", median(got[0], mb), median(got[1], mb))
	seal := median(got[2], func(k kept) float64 { return k.SealBytes / 1e6 })
	harness.Alone("4", "sealing of full packets, MB/s a core", "%.0f", seal, fmt.Sprintf("%20s ≥ 80    %s", "", harness.Reached(seal >= 80)))
	return nil
}

// publish is goal 8.
func (t *trials) publish() error {
	f, err := feedOf("4")
	if err != nil {
		return err
	}
	var own []kept
	var rate, cpu []float64
	for range t.runs {
		k, err := t.run("store", t.seconds, "4")
		if err != nil {
			return err
		}
		own = append(own, k)
		dir := filepath.Join(t.dir, "nats")
		r, c, err := t.natsStores(dir, f, -1, time.Duration(t.seconds*1e9))
		if rerr := os.RemoveAll(dir); err != nil || rerr != nil {
			fmt.Fprintln(os.Stderr, errors.Join(err, rerr))
			harness.Alone("8", "store, 4 a packet, messages/s", "%.0f", median(own, messages), "the peer does not start here")
			return nil
		}
		rate, cpu = append(rate, r), append(cpu, c)
	}
	m, peer := median(own, messages), harness.Median(rate)
	harness.Row("8", "store : JetStream + S2, messages/s", "%.0f", m, peer, m/peer, "≥", 6)
	u, of := median(own, func(k kept) float64 { return k.CPU }), harness.Median(cpu)
	harness.Row("8", "store : JetStream + S2, CPU µs a message", "%.3f", u, of, u/of, "≤", 0.1)
	harness.Beside("8", "the same with sealing, messages/s", "%.0f", median(own, func(k kept) float64 { return k.SealedMessages }), peer)
	harness.Beside("8", "the same with sealing, CPU µs a message", "%.3f", median(own, func(k kept) float64 { return k.SealedCPU }), of)
	return nil
}
