package quota_test

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/quota"
	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // fixes the seed
)

const (
	day   = 24 * time.Hour
	start = moldcast.Stamp(1_800_000_000e9)
)

var limits = quota.Limits{PerSecond: 4, PerMinute: 10, PerDay: 30, Logins: 3, Rejects: 2}

// The account is stored and read again after each step, as after a kill.
func TestNoPeriodHasMoreThanItsLimit(t *testing.T) {
	periods := map[time.Duration]int{time.Second: limits.PerSecond, time.Minute: limits.PerMinute, day: limits.PerDay}
	rapid.Check(t, func(t *rapid.T) {
		a, now := quota.Account{Limits: limits}, start
		var sent []moldcast.Stamp
		within := func(period time.Duration) int {
			older, _ := slices.BinarySearch(sent, now-moldcast.Stamp(period))
			return len(sent) - older
		}
		for range 300 {
			longest := rapid.SampledFrom([]time.Duration{0, time.Second, time.Minute, 3 * time.Hour}).Draw(t, "scale")
			now += moldcast.Stamp(rapid.Int64Range(0, int64(longest)).Draw(t, "pause"))
			divisor := rapid.IntRange(1, 2).Draw(t, "2 is spare")
			isGranted := a.Access(now, quota.Request, divisor == 2) == gap.Granted
			hasCause := false
			for period, limit := range periods {
				if isGranted && within(period) >= limit/divisor {
					t.Fatalf("granted after %d requests in %v", within(period), period)
				}
				hasCause = hasCause || within(period*21/20) >= limit/divisor
			}
			if isGranted {
				a.Count(now, quota.Request)
				sent = append(sent, now)
			} else if !hasCause {
				t.Fatal("refused below every limit")
			}
			stored := a.Encode()
			a = quota.Account{Limits: limits}
			if err := a.Decode(stored); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestWhatEndsTheAccess(t *testing.T) {
	const minute = moldcast.Stamp(time.Minute)
	count := func(e quota.Event, n int) func(*quota.Account) {
		return func(a *quota.Account) {
			for range n {
				a.Count(start, e)
			}
		}
	}
	for name, test := range map[string]struct {
		before         func(*quota.Account)
		at             moldcast.Stamp
		request, login gap.Access
	}{
		"the second":          {count(quota.Request, 4), start, gap.Paused, gap.Granted},
		"the day":             {count(quota.Request, 30), start + 600*minute, gap.Spent, gap.Granted},
		"the clock goes back": {count(quota.Request, 30), start - 6000*minute, gap.Spent, gap.Granted},
		"logins":              {count(quota.Login, 3), start, gap.Granted, gap.Spent},
		"rejects":             {count(quota.Reject, 2), start, gap.Spent, gap.Spent},
		"a short pause":       {func(a *quota.Account) { a.Pause(start, time.Minute) }, start, gap.Paused, gap.Paused},
		"a long pause":        {func(a *quota.Account) { a.Pause(start, time.Hour) }, start + 59*minute, gap.Spent, gap.Spent},
		"after a pause":       {func(a *quota.Account) { a.Pause(start, time.Hour) }, start + 60*minute, gap.Granted, gap.Granted},
	} {
		a := quota.Account{Limits: limits}
		test.before(&a)
		request, login := a.Access(test.at, quota.Request, false), a.Access(test.at, quota.Login, false)
		if request != test.request || login != test.login {
			t.Errorf("%s: a request is %d, and a login %d", name, request, login)
		}
	}
}

func TestCancelGivesBackOnlyWhatWasCounted(t *testing.T) {
	a := quota.Account{Limits: quota.Limits{PerDay: 1, Logins: 1}}
	wantAccess := func(when string, request, login gap.Access) {
		t.Helper()
		if r, l := a.Access(start, quota.Request, false), a.Access(start, quota.Login, false); r != request || l != login {
			t.Errorf("%s: a request is %d, and a login %d", when, r, l)
		}
	}
	a.Count(start, quota.Request)
	a.Count(start, quota.Login)
	a.Cancel(quota.Request)
	wantAccess("after a cancelled request", gap.Granted, gap.Spent)
	a.Cancel(quota.Request)
	a.Count(start, quota.Request)
	wantAccess("after a needless cancellation and one request", gap.Spent, gap.Spent)
}

func TestEachDamageIsFound(t *testing.T) {
	var a quota.Account
	a.Count(start, quota.Request)
	stored := a.Encode()
	if len(stored) >= quota.MaxSize {
		t.Fatalf("the counts have %d bytes", len(stored))
	}
	for i := range stored {
		changed := slices.Clone(stored)
		changed[i] ^= 1
		if a.Decode(changed) == nil || a.Decode(stored[:i]) == nil {
			t.Fatalf("a change or cut at byte %d is not found", i)
		}
	}
}
