package venues

import (
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file classifies the failures of a venue's server, and spaces out the tries after them. A venue counts logins and
// refused requests, and may lock an account, so a failing server must not be retried at once.

const (
	minBackoff = 100 * time.Millisecond

	// The longest pause after a failure depends on what another try costs.
	freeBackoff   = 2 * time.Second // The failure has cost no login.
	usualBackoff  = time.Minute
	scarceBackoff = 15 * time.Minute // The logins of a day are limited.

	// A failure shows in the status for this long after its pause. It must expire, because without new gaps no request is
	// sent whose success would clear it.
	reportFor = 10 * time.Minute
)

// A refusal is the response of a server that does not accept a request or a login.
type refusal struct {
	text  string
	about subject
	pause time.Duration // how long to send nothing, if it is about the rate
}

func (r *refusal) Error() string { return r.text }

// A subject is what a server refuses.
type subject uint8

const (
	aboutRange   subject = iota // It will not send the requested messages.
	aboutRate                   // A quota is spent.
	aboutChannel                // It does not know the channel or product.
	aboutLogin                  // The login is wrong.
	aboutLogon                  // CME has refused its Logon message, and does not say whether the login is wrong or the server only busy.
)

// A backoff holds the last failure of a login's connection, or of one channel's requests, and the pause that follows it. A
// temporary failure begins a pause that ends by itself. A final one, such as a refused login, lasts until resume. Any
// goroutine may use a backoff.
type backoff struct {
	mu       sync.Mutex
	err      error
	final    bool
	failures int
	longest  time.Duration // the limit of the pause that the last failure had
	retryAt  time.Time
}

// fail notes a temporary failure and begins a pause. The pause doubles with each failure in a row, up to longest. Another
// value of longest means another kind of failure, and starts the doubling anew. A failure during a pause is ignored.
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

// stop notes a final failure, whose pause only resume ends.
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

// lastError returns the failure to show in the status, or nil.
func (t *backoff) lastError() (final bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.final && time.Since(t.retryAt) > reportFor {
		return false, nil
	}
	return t.final, t.err
}
