package mcast

import "time"

// This file lets the Loop run the receiver of an Inbox. Such a receiver reads its datagrams in the memory of the ring, and
// needs no wake-up of its own.

// A Turn is one batch of a receiver's work: it pops some datagrams, and does what is due. It returns how long it needs no
// further turn unless a datagram arrives, and whether it wants one at all. It must call Inbox.StepAside before it waits.
type Turn func() (idle time.Duration, goesOn bool)

// catchUp is how many queued datagrams a receiver may pop in one round, besides the new ones. So its backlog shrinks at any
// rate, and the other receivers still get their turns.
const catchUp = 1024

// A worker is a goroutine that runs turns for a Loop.
type worker struct {
	resume     func() // takes its place, on a new goroutine
	isReplaced bool
}

// Serve lets the Loop run turn, until that reports its end. The turns take the place of the receiver's goroutine, and never
// overlap. They must not call Wait, Pause, HandOver or Close.
func (in *Inbox) Serve(turn Turn) {
	in.loop.acquire()
	defer in.loop.release()
	in.turn = turn
	for goesOn := true; goesOn; goesOn = <-in.left {
		in.isServed.Store(true)
		in.loop.wakeFor(in)
	}
}

// runTurn repeats the turn until the new datagrams are popped. It returns false if the turn has stepped aside.
func (in *Inbox) runTurn(w *worker, now time.Time) bool {
	in.worker = w
	enough := in.popped + catchUp
	for _, l := range in.lines {
		enough += uint64(len(l.listed))
		l.prefetch()
	}
	for {
		before := in.popped
		idle, goesOn := in.turn()
		if w.isReplaced {
			in.left <- goesOn
			return false
		}
		if !goesOn {
			in.leaveLoop()
			in.left <- goesOn
			return true
		}
		if idle > 0 || in.popped == before || in.popped >= enough {
			in.worker = nil
			in.due = now.Add(min(idle, longestWait))
			return true
		}
	}
}

// StepAside lets a Turn wait, such as for the disk. The Loop continues on another goroutine, and queues the datagrams of this
// inbox until the turn has returned. The datagram of the last Pop is no longer valid. Outside a turn, StepAside does nothing.
// Only the receiver may call it.
func (in *Inbox) StepAside() {
	if w := in.worker; w != nil {
		in.leaveLoop()
		w.isReplaced = true
		go w.resume()
	}
}

// leaveLoop ends a turn's use of the rings.
func (in *Inbox) leaveLoop() {
	for _, l := range in.lines {
		l.queueListed()
	}
	in.worker = nil
	in.isServed.Store(false)
}
