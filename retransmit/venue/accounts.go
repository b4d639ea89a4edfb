package venue

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// A venue limits how many requests a login may send in a second, a minute and a day, and permits one connection for each
// login. The server imitates these rules, so that a client that works here also works at the venue.

const (
	maxAccounts = 4096 // Without a login file, clients can invent any number.
	day         = 24 * time.Hour
)

// A periodCount counts events within one second, minute or day of the UTC clock. It begins at 0 in each new period.
type periodCount struct {
	period moldcast.Stamp
	count  int
}

// at returns the count of the period that contains now.
func (t *periodCount) at(now moldcast.Stamp, length time.Duration) int {
	if period := now / moldcast.Stamp(length); period != t.period {
		*t = periodCount{period: period}
	}
	return t.count
}

// isSpent reports whether the period that contains now has reached a limit. The limit 0 is none.
func (t *periodCount) isSpent(now moldcast.Stamp, length time.Duration, limit int) bool {
	return limit > 0 && t.at(now, length) >= limit
}

// An account is the state of one login.
type account struct {
	second, minute, day periodCount             // of requests
	refreshes           periodCount             // of NYSE's requests for snapshots and symbol mappings, per day
	allSymbols          map[uint16]*periodCount // of those refreshes that are for all symbols, by the type of request
	holder              *conn                   // the connection that uses the login; it may have ended
}

// accounts applies the venue's quotas. It is safe for concurrent use.
type accounts struct {
	limits recovery.Limits
	clock  mcast.Clock

	mu     sync.Mutex
	byName *simplelru.LRU[string, *account]
}

func newAccounts(limits recovery.Limits, clock mcast.Clock) *accounts {
	byName, _ := simplelru.NewLRU[string, *account](maxAccounts, nil) // The size is positive.
	return &accounts{limits: limits, clock: clock, byName: byName}
}

// with calls use with the account of a login, under the mutex. It creates the account if necessary.
func (all *accounts) with(login recovery.Login, use func(*account)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	a, ok := all.byName.Get(login.String())
	if !ok {
		a = &account{allSymbols: map[uint16]*periodCount{recovery.NYSERefresh: {}, recovery.NYSEMapping: {}}}
		all.byName.Add(login.String(), a)
	}
	use(a)
}

// spend counts a request. If a quota is used up, it returns the refusal for that quota instead.
func (all *accounts) spend(login recovery.Login) (err error) {
	all.with(login, func(a *account) {
		now := all.clock.Wall()
		switch {
		case a.day.isSpent(now, day, all.limits.PerDay):
			err = errDay
		case a.minute.isSpent(now, time.Minute, all.limits.PerMinute):
			err = errMinute
		case a.second.isSpent(now, time.Second, all.limits.PerSecond):
			err = errSecond
		default:
			a.day.count++
			a.minute.count++
			a.second.count++
		}
	})
	return err
}

// spendRefresh is spend for NYSE's refreshes and symbol mappings.
func (all *accounts) spendRefresh(login recovery.Login, r recovery.NYSERefreshRequest) (err error) {
	all.with(login, func(a *account) {
		now := all.clock.Wall()
		wantsAll := r.Symbol == 0
		exceedsAllSymbols := wantsAll && a.allSymbols[r.Type].isSpent(now, day, all.limits.AllSymbolsPerDay)
		if exceedsAllSymbols || a.refreshes.isSpent(now, day, all.limits.RefreshesPerDay) {
			err = errRefreshes
			return
		}
		a.refreshes.count++
		if wantsAll {
			a.allSymbols[r.Type].count++
		}
	})
	return err
}

// claim applies Cboe's rule that the first connection keeps a login. It gives the login to c as soon as the present holder
// has ended. It waits up to a second, because a client may connect again before the server has noticed that it left.
func (all *accounts) claim(login recovery.Login, c *conn) error {
	timeout := time.After(time.Second)
	var ended *conn // the holder whose end this call has waited for
	for {
		var holder *conn
		all.with(login, func(a *account) {
			if a.holder == nil || a.holder == ended {
				a.holder = c
			}
			holder = a.holder
		})
		if holder == c {
			return nil
		}
		select {
		case <-holder.life.Done():
			ended = holder
		case <-timeout:
			return errInUse
		}
	}
}

// takeOver applies NYSE's rule that the newest connection gets a login. It closes the older of c and the present holder.
func (all *accounts) takeOver(login recovery.Login, c *conn) {
	all.with(login, func(a *account) {
		switch {
		case a.holder == c:
			return
		case a.holder != nil && a.holder.number > c.number: // The numbers rise, so the holder is the newer one.
			c.socket.Close()
			return
		case a.holder != nil:
			a.holder.socket.Close()
		}
		a.holder = c
	})
}
