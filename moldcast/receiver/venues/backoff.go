package venues

import (
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

const (
	minBackoff = 100 * time.Millisecond

	// The longest pause after a failure depends on what another try costs.
	freeBackoff   = 2 * time.Second
	usualBackoff  = time.Minute
	scarceBackoff = 15 * time.Minute // The logins of a day are limited.

	// A failure is reported for this long after its pause. Without gaps, no success would end it.
	reportFor = 10 * time.Minute
)

// A refusal is the response of a server that does not accept a request or a login.
type refusal struct {
	text  string
	about subject
	pause time.Duration // if it is about the rate
}

func (r *refusal) Error() string { return r.text }

// A subject is what a server refuses.
type subject uint8

const (
	aboutRange subject = iota
	aboutRate
	aboutChannel
	aboutLogin
	aboutLogon // CME does not say whether the login is wrong, or the server only busy.
)

// A backoff is the last failure of a link or a source. Any goroutine may use it.
type backoff struct {
	mu       sync.Mutex
	err      error
	final    bool
	failures int
	longest  time.Duration // of the last failure
	retryAt  time.Time
}

// fail begins a pause, which doubles with each failure of the same cost.
func (t *backoff) fail(err error, longest time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.final || time.Now().Before(t.retryAt) {
		return
	}
	if longest != t.longest {
		t.failures = 0
	}
	t.err = err
	t.longest = longest
	t.retryAt = time.Now().Add(gap.Backoff(minBackoff, longest, t.failures))
	t.failures++
}

func (t *backoff) prolong(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.retryAt = t.retryAt.Add(d)
}

// stop begins a pause that only resume ends.
func (t *backoff) stop(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
	t.final = true
}

func (t *backoff) resume() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = nil
	t.final = false
}

func (t *backoff) succeed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.final {
		t.err = nil
		t.failures = 0
		t.retryAt = time.Time{}
	}
}

func (t *backoff) isPaused() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.final || time.Now().Before(t.retryAt)
}

// lastError returns the failure, or nil.
func (t *backoff) lastError() (final bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.final && time.Since(t.retryAt) > reportFor {
		return false, nil
	}
	return t.final, t.err
}
