package mcast

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A Loop is one goroutine that does the work of many channels. Waking a thread costs as much CPU time as hundreds of
// datagrams, so no datagram is passed to another goroutine. The Loop works in rounds:
//
//  1. It reads each interface. The datagrams of a receive ring stay where they are, and are only listed by their line.
//  2. It runs one turn of each inbox that has datagrams, was kicked or is due; see Inbox.Serve.
//  3. It copies what no turn has popped into the queue of its line, and returns the blocks of the rings to the kernel.
//  4. It waits, unless the kernel holds more.
//
// While the kernel holds more, the turns of a round run on all cores. A turn that must wait steps aside, so it delays no
// other one; see Inbox.StepAside.
//
// The goroutine runs only while the Loop has an interface or serves an inbox, so a Loop needs no Close. Without a Hub, it works
// in a testing/synctest bubble.
type Loop struct {
	changing sync.Mutex // held while the goroutine starts or ends
	users    int        // the pumps and the calls of Serve
	ended    chan struct{}

	waiter waiter

	mu       sync.Mutex
	pumps    []*pump  // is replaced, and never changed in place
	woken    []*Inbox // get a turn in the next round
	delay    Delay
	stopping bool

	// The rest belongs to the goroutine.
	now      time.Time // the beginning of the round
	reading  []*pump   // are locked for this round
	outlook  outlook
	pace     pace
	ready    []*Inbox     // get a turn in this round
	taken    atomic.Int64 // how many of them a worker has taken
	helpers  sync.WaitGroup
	timed    []*Inbox  // have had a turn, and are due again at some time
	earliest time.Time // none of them is due before this
}

// NewLoop returns a Loop without inboxes.
func NewLoop() *Loop { return &Loop{waiter: newWaiter()} }

// SetDelay lets datagrams accumulate in the receive rings.
func (l *Loop) SetDelay(delay Delay) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delay = delay
}

// acquire keeps the goroutine running until release.
func (l *Loop) acquire() {
	l.changing.Lock()
	defer l.changing.Unlock()
	l.users++
	if l.users == 1 {
		l.stopping = false
		l.ended = make(chan struct{})
		go l.run()
	}
}

func (l *Loop) release() {
	l.changing.Lock()
	defer l.changing.Unlock()
	l.users--
	if l.users == 0 {
		l.change(func() { l.stopping = true })
		<-l.ended
	}
}

// change runs fn under the mutex, and begins a round soon.
func (l *Loop) change(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
	l.waiter.wake()
}

func (l *Loop) addPump(p *pump) {
	l.acquire()
	l.change(func() { l.pumps = append(slices.Clip(l.pumps), p) })
}

func (l *Loop) removePump(p *pump) {
	l.change(func() { l.pumps = slices.DeleteFunc(slices.Clone(l.pumps), func(o *pump) bool { return o == p }) })
	l.release()
}

// wakeFor gives a served inbox a turn soon.
func (l *Loop) wakeFor(in *Inbox) {
	if !in.isWoken.Swap(true) {
		l.change(func() { l.woken = append(l.woken, in) })
	}
}

// run begins in the middle of a round, because it also continues for a goroutine whose turn has stepped aside.
func (l *Loop) run() {
	w := &worker{resume: l.run}
	for l.runTurns(w) {
		l.helpers.Wait()
		l.endRound()
		l.waiter.wait(l.outlook, min(l.pace.next(l.now, &l.outlook), time.Until(l.earliest)))
		if !l.beginRound() {
			l.waiter.close()
			close(l.ended)
			return
		}
	}
}

// help runs turns beside the goroutine of the Loop, until the round has none left.
func (l *Loop) help() {
	if l.runTurns(&worker{resume: l.help}) {
		l.helpers.Done()
	}
}

// runTurns runs turns until none is left. It returns false if one has stepped aside, so that another goroutine has taken
// the place of this one.
func (l *Loop) runTurns(w *worker) bool {
	for {
		i := int(l.taken.Add(1) - 1)
		if i >= len(l.ready) {
			return true
		}
		if !l.ready[i].runTurn(w, l.now) {
			return false
		}
	}
}

// beginRound reads the interfaces, and lists the inboxes that get a turn. It returns false if the Loop stops.
func (l *Loop) beginRound() bool {
	l.mu.Lock()
	pumps, stopping := l.pumps, l.stopping
	wasBehind := l.outlook.hasMore
	l.outlook.reset()
	l.pace.Delay = l.delay
	for _, in := range l.woken {
		in.isWoken.Store(false)
		l.addReady(in)
	}
	clear(l.woken)
	l.woken = l.woken[:0]
	l.mu.Unlock()
	if stopping { // No inbox is served any more, so none is ready.
		return false
	}
	l.now = time.Now()
	for _, p := range pumps {
		l.read(p)
	}
	if !l.now.Before(l.earliest) {
		l.addDue()
	}
	if wasBehind && l.outlook.hasMore && len(l.ready) > 1 {
		for range min(len(l.ready), runtime.NumCPU(), runtime.GOMAXPROCS(0)) - 1 {
			l.helpers.Add(1)
			go l.help()
		}
	}
	return true
}

// read reads one interface, and keeps its pump locked until the end of the round. It skips a pump that is being changed,
// because opening a ring or looking up a failing card can take long.
func (l *Loop) read(p *pump) {
	if !p.mu.TryLock() {
		l.outlook.isHeld = true
		return
	}
	l.reading = append(l.reading, p)
	p.readRound(l.now, &l.outlook)
	for _, line := range p.touched {
		l.addReady(line.inbox)
	}
}

func (l *Loop) addReady(in *Inbox) {
	if !in.isReady && in.isServed.Load() {
		in.isReady = true
		l.ready = append(l.ready, in)
	}
}

// addDue gives a turn to the inboxes whose time has come, and forgets those that have left the Loop.
func (l *Loop) addDue() {
	l.earliest = l.now.Add(longestWait)
	l.timed = slices.DeleteFunc(l.timed, func(in *Inbox) bool {
		in.isTimed = in.isServed.Load()
		if in.isTimed && !l.now.Before(in.due) {
			l.addReady(in)
		} else if in.isTimed {
			l.noteDue(in)
		}
		return !in.isTimed
	})
}

func (l *Loop) noteDue(in *Inbox) {
	if in.due.Before(l.earliest) {
		l.earliest = in.due
	}
}

func (l *Loop) endRound() {
	for _, p := range l.reading {
		p.endRound()
		p.mu.Unlock()
	}
	l.reading = l.reading[:0]
	for _, in := range l.ready {
		in.isReady = false
		l.noteDue(in)
		if !in.isTimed {
			in.isTimed = true
			l.timed = append(l.timed, in)
		}
	}
	clear(l.ready)
	l.ready = l.ready[:0]
	l.taken.Store(0)
}
