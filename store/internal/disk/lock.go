package disk

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"
)

// A Lock excludes other writers from a name until Release, or until its process ends.
// No lock of a reader can delay it or pass for it; lockfile.go explains how.
// A file system in memory has no other processes, so its locks always succeed.
type Lock struct {
	dir      Dir
	fileName string   // LockFile, or a substitute
	file     *os.File // nil in memory
	released sync.Once
}

// TryLock takes the lock of a name, which need not be that of a file. It returns ErrLocked
// if another writer has it.
func (d Dir) TryLock(name string) (*Lock, error) {
	if !d.isOfHost() {
		return &Lock{}, nil
	}
	const attempts = 1000
	l, err := d.acquire(placeOf(name))
	for i := 1; err == errContended && i < attempts; i++ {
		pause()
		l, err = d.acquire(placeOf(name))
	}
	if err != nil && err != ErrLocked {
		return nil, fmt.Errorf("lock %s: %w", d.Path(name), err)
	}
	return l, err
}

// Lock waits for the lock of a name.
func (d Dir) Lock(name string) (*Lock, error) {
	// Without a turn, a prune would take the lock again and again while a hold waits.
	turn, err := d.poll(name + " (turn)")
	if err != nil {
		return nil, err
	}
	defer turn.Release()
	return d.poll(name)
}

// poll does not wait in the kernel, because that would also wait for readers.
func (d Dir) poll(name string) (*Lock, error) {
	for {
		if l, err := d.TryLock(name); err != ErrLocked {
			return l, err
		}
		pause()
	}
}

// pause has a random length, so that two writers do not meet again.
func pause() { time.Sleep(time.Millisecond + rand.N(2*time.Millisecond)) }

// Locked runs fn while it holds mu against other goroutines and the lock of a
// name against other processes.
func (d Dir) Locked(name string, mu *sync.Mutex, fn func() error) error {
	mu.Lock()
	defer mu.Unlock()
	l, err := d.Lock(name)
	if err != nil {
		return err
	}
	defer l.Release()
	return fn()
}

// Claim creates a directory and takes its lock. Errors include ErrLocked.
func (d Dir) Claim(name string) (*Lock, error) {
	if err := d.Mkdir(name); err != nil {
		return nil, err
	}
	return d.TryLock(name)
}

// Claimed reports whether a writer holds the lock of a name. It needs only read access.
func (d Dir) Claimed(name string) bool {
	if !d.isOfHost() {
		return false
	}
	_, err := d.checkFree(placeOf(name), "")
	return errors.Is(err, ErrLocked)
}

// Release ends the lock. It does nothing for nil, and for a second call.
func (l *Lock) Release() {
	if l != nil && l.file != nil {
		l.released.Do(l.close)
	}
}

// Locks are released together. They are safe for concurrent use.
type Locks struct {
	mu   sync.Mutex
	held []*Lock
}

// Claim is Dir.Claim for a lock that lasts until Release.
func (s *Locks) Claim(d Dir, name string) error {
	l, err := d.Claim(name)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = append(s.held, l)
	return nil
}

// Release ends all locks.
func (s *Locks) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.held {
		l.Release()
	}
}
