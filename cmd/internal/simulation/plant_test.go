package simulation

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// A plant is one play of a script. It lives in a bubble of testing/synctest.
type plant struct {
	script
	began time.Time
	dir   string    // on the real disk, for the files that a user writes
	trace io.Writer // gets the output of all commands

	// mu guards all that is simulated. Nothing waits while it holds mu.
	mu            sync.Mutex
	rng           *rand.Rand
	venue         *venue
	sites         []*site
	spares        []*site  // The oracle does not know them.
	client        *machine // sends requests to the sites
	listeners     map[string]*listener
	ports         int
	partitions    int
	bucketOutages int
	hasImported   bool
	isOver        bool
	outcome       outcome

	calls   chan func() // for the goroutine of play
	running sync.WaitGroup
}

func (w *plant) locked(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

// after calls do with the mutex, when some time has passed.
func (w *plant) after(d time.Duration, do func()) { time.AfterFunc(d, func() { w.locked(do) }) }

func (w *plant) now() moment          { return time.Since(w.began) }
func (w *plant) wall() time.Time      { return w.script.wall(w.now()) }
func (w *plant) sleepUntil(at moment) { time.Sleep(at - w.now()) }

func (w *plant) tracef(format string, args ...any) {
	if w.trace != io.Discard {
		fmt.Fprintf(w.trace, "%s %s\n", w.clock(), strings.ReplaceAll(fmt.Sprintf(format, args...), w.dir+"/", ""))
	}
}

// clock is like formatMoment, but also works after the end of the script.
func (w *plant) clock() string { return w.wall().Format("2/" + clockLayout) }

func (w *plant) machineAt(addr netip.Addr) *machine {
	for _, s := range w.sites {
		if s.machine.addr == addr {
			return s.machine
		}
	}
	if addr == w.client.addr {
		return w.client
	}
	return nil
}

// siteNamed returns site a for "-", and for the site b that a shrunk script may lack.
func (w *plant) siteNamed(name string) *site {
	for _, s := range slices.Concat(w.sites, w.spares) {
		if s.name == name {
			return s
		}
	}
	return w.sites[0]
}

func (w *plant) newMachine(name string, number byte) *machine {
	addr := netip.AddrFrom4([4]byte{10, number, 0, 1})
	return &machine{plant: w, name: name, addr: addr, disk: vfs.NewCrashableMem(), locks: map[string]*lock{}}
}

// play plays a script until its first unsafe finding. It must be called in a bubble.
func play(s script, dir string, trace io.Writer) outcome {
	w := &plant{script: s, began: time.Now(), dir: dir, trace: trace, listeners: map[string]*listener{}}
	w.calls = make(chan func(), 2*len(s.events)+len(s.sequel))
	w.rng = rand.New(rand.NewPCG(1, 2)) // It only selects the lost packets and blocks.
	w.outcome.counts = map[string]int{"days": s.days(), "feed " + s.features["feed"]: s.days()}
	w.client = w.newMachine("client", 3)
	w.sites = append(w.sites, w.newSite("a", 1))
	if !s.features.has("alone") {
		w.sites = append(w.sites, w.newSite("b", 2))
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.venue = newVenue(ctx, w)
	w.serveBucket(ctx)
	w.running.Go(w.venue.run)
	w.running.Go(func() { w.request(ctx) })
	for _, s := range w.sites {
		s.writeConfig()
		w.running.Go(func() { s.supervise(ctx) })
	}
	if w.playEvents() && !s.features.has("no_recovery") {
		w.checkRecovery()
	}
	w.playSequel()
	w.locked(w.shutDown)
	cancel()
	w.running.Wait()
	time.Sleep(time.Hour) // Connections linger.
	return w.outcome
}

func (w *plant) shutDown() {
	w.isOver = true
	for _, s := range w.sites {
		s.resume()
		for _, p := range s.machine.processes {
			p.end()
		}
	}
}

// A step is the beginning or the end of an event, or the end of a day.
type step struct {
	at   moment
	name string
	do   func() // is called with the mutex
}

func (w *plant) steps() (steps []step) {
	for i, e := range w.events {
		k := kindNamed(e.kind)
		s := w.siteNamed(e.site)
		distinct := moment(i+1) * 13 * time.Microsecond // Nothing else happens at such an instant.
		var end func()
		steps = append(steps, step{e.at + distinct, e.String(), func() {
			w.outcome.counts["event "+e.kind]++
			end = k.begin(s, e.arg)
		}})
		if k.lasts && e.until != never {
			until := min(cmp.Or(e.until, w.end()), w.end())
			steps = append(steps, step{until + distinct + 1, "end of " + e.String(), func() { end() }})
		}
	}
	for day := range w.days() {
		if w.features.has("backups") {
			steps = append(steps, step{moment(day)*dayLength + venueSleeps + 7*time.Microsecond, "the backups of the evening", func() {
				for _, s := range w.sites {
					backUp(s, "")
				}
			}})
		}
		steps = append(steps, step{at: moment(day+1)*dayLength - 100*time.Millisecond})
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	return steps
}

// playEvents reports whether the script has ended without an unsafe finding.
func (w *plant) playEvents() bool {
	for _, step := range w.steps() {
		isAtOnce := step.at-w.now() < latency // The earlier event has had no effect yet, as in a fault of both sites.
		w.serveCallsUntil(step.at)
		if step.do == nil {
			w.checkAll(thorough)
		} else {
			if !isAtOnce {
				w.checkAll(quick) // The earlier event has had the most time to show its effect.
			}
			w.tracef("EVENT %s", step.name)
			w.locked(step.do)
		}
		if w.hasUnsafeFinding() {
			if w.trace != io.Discard {
				w.checkAll(thorough) // Only such a check prints the verdicts.
			}
			return false
		}
	}
	return true
}

// serveCallsUntil waits, and meanwhile handles the results of commands. All else is at rest during each call, and afterwards.
func (w *plant) serveCallsUntil(at moment) {
	for {
		select {
		case call := <-w.calls:
			synctest.Wait()
			call()
		case <-time.After(at - w.now()):
			synctest.Wait()
			return
		}
	}
}

// serveBucket serves the bucket "tape" until ctx is done.
func (w *plant) serveBucket(ctx context.Context) {
	if !w.features.has("bucket") {
		return
	}
	objects := s3mem.New()
	must(objects.CreateBucket("tape"))
	fake := gofakes3.New(objects).Server()
	hashOf := func(key string) string {
		object, err := objects.HeadObject("tape", key)
		if err != nil {
			return ""
		}
		return string(object.Hash)
	}
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("object-lock") { // gofakes3 would answer with a listing.
			http.Error(out, "<Error><Code>ObjectLockConfigurationNotFoundError</Code></Error>", http.StatusNotFound)
			return
		}
		key := strings.TrimPrefix(r.URL.Path, "/tape/")
		before := hashOf(key)
		fake.ServeHTTP(out, r)
		if after := hashOf(key); r.Method == http.MethodPut && before != "" && after != before {
			w.locked(func() { w.noteReplaced(key) })
		}
	})}
	l, err := w.listen(nil, bucketAddr.String(), bucketAddr)
	must(err)
	go server.Serve(l)
	context.AfterFunc(ctx, func() { server.Close() })
}

// must is for errors of the simulation itself.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
