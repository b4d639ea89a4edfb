package venues

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/quota"
)

// syncEvery is the most requests that a power failure can remove from the counts. A sync for each request would delay
// repairs while the disk is busy. A killed process loses no count.
const syncEvery = 16

// A gate enforces the venue's quota for one login. Each request and each login is counted here before it is sent, so a
// crash can only count too much.
//
// A venue's limits last up to a day, and hold for all users of the login. So the counts are in a file, which survives a
// restart and which several processes may share under a lock. If the file cannot be written, nothing is sent.
type gate struct {
	path string

	writing  sync.Mutex // serializes the updates of the file, and guards unsynced
	unsynced int

	mu      sync.Mutex    // guards account; it is never held during I/O, because the receiver reads the account
	account quota.Account // as in the file at the last update
}

func now() moldcast.Stamp { return moldcast.StampOf(time.Now()) }

// current returns a copy of the account.
func (g *gate) current() quota.Account {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.account
}

// access forecasts the result of pass, without I/O. It works on the account itself and not on a copy. After the clock
// has gone back, the account adopts the new time at its first use, and a copy would forget that.
func (g *gate) access(e quota.Event, spare bool) gap.Access {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.account.Access(now(), e, spare)
}

// errNoQuota means that a gate does not allow a request or a login now.
var errNoQuota = errors.New("the quota is spent")

// pass counts an event, or returns errNoQuota. After any error, the event must not happen. A spare event is not urgent, and
// may use only half of each limit.
func (g *gate) pass(e quota.Event, spare bool) error {
	var refusal error
	syncNow := e != quota.Request // Logins are rare, so each one is synced.
	err := g.update(syncNow, func(a *quota.Account) {
		if a.Access(now(), e, spare) == gap.Granted {
			a.Count(now(), e)
		} else {
			refusal = errNoQuota
		}
	})
	return cmp.Or(err, refusal)
}

// update changes the counts in the file. With sync, the change survives a power failure.
func (g *gate) update(sync bool, change func(*quota.Account)) error {
	g.writing.Lock()
	defer g.writing.Unlock()
	g.unsynced++
	sync = sync || g.unsynced >= syncEvery
	if sync {
		g.unsynced = 0
	}
	switch err := g.rewrite(sync, change); {
	case errors.Is(err, quota.ErrDamaged):
		return fmt.Errorf("%s: %w, so nothing is requested; delete the file when the venue has renewed the quota", g.path, err)
	case err != nil:
		return fmt.Errorf("nothing is requested, because the quota cannot be counted: %w", err)
	}
	return nil
}

// rewrite writes the file in place, so that it also works on a full disk.
func (g *gate) rewrite(sync bool, change func(*quota.Account)) error {
	f, err := g.openLocked()
	if err != nil {
		return err
	}
	defer f.Close() // This releases the lock.
	stored, err := io.ReadAll(io.LimitReader(f, quota.MaxSize))
	if err != nil {
		return err
	}
	account := g.current() // These counts continue if somebody has deleted the file.
	if len(stored) > 0 {   // Another process may have counted too, so the file replaces our copy.
		if err := account.Decode(stored); err != nil {
			return err
		}
	}
	change(&account)
	g.mu.Lock()
	g.account = account
	g.mu.Unlock()
	if _, err := f.WriteAt(account.Encode(), 0); err != nil || !sync {
		return err
	}
	return f.Sync()
}

func (g *gate) openLocked() (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(g.path), 0o750); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(g.path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	for err = unix.EINTR; err == unix.EINTR; {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("lock %s: %w", g.path, err)
	}
	return f, nil
}
