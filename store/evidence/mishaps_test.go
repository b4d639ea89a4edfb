package evidence_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/statement"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

// A site records daily sessions of a channel and of a unit, and signs each night. Its archive is large enough for the cache of
// unchanged recordings.
type site struct {
	*node
	days    int             // that are recorded
	failing map[string]bool // the folders whose segments cannot be opened
	damaged string          // a file that cannot be read
}

func timeOn(day int, hour float64) time.Time {
	return time.Date(2026, 3, 1+day, 0, 0, 0, 0, time.UTC).Add(time.Duration(hour * float64(time.Hour)))
}

func sessionOn(channel string, day int) store.Ref { return Named(channel, fmt.Sprint("D", day)) }

// newSite returns a site after its fourth night.
func newSite(t *testing.T) *site {
	s := siteOn(newNode(t), 0)
	s.write(func(a *store.Archive) {
		for n := range store.FewRecordings {
			AddSegment(a, sessionOn("old", n), 1, 2)
		}
	})
	for range 4 {
		s.passDay()
	}
	return s
}

// siteOn continues an archive that has some days.
func siteOn(n *node, days int) *site {
	s := &site{node: n, days: days, failing: map[string]bool{}}
	s.options.TSA = nil
	var daily hours.Calendar
	Check(daily.Week.UnmarshalText([]byte("Mon-Sun 09:00-16:00 UTC")))
	s.Options.Hours.Channels = map[string]hours.Calendar{"itch": daily, "cboe": daily}
	s.Options.Clock = func() time.Time { return timeOn(s.days, 2) }
	s.Before(func(op errorfs.Op) error {
		folder, _, _ := strings.Cut(strings.TrimPrefix(op.Path, "/a/recordings/"), "@")
		switch {
		case s.failing[folder] && op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, disk.SegmentSuffix):
			return syscall.EMFILE
		case op.Path == s.damaged && (op.Kind == errorfs.OpFileRead || op.Kind == errorfs.OpFileReadAt):
			return syscall.EIO
		}
		return nil
	})
	return s
}

// record changes a recording, and seals it.
func (s *site) record(ref store.Ref, change func(*store.Recording)) {
	s.write(func(a *store.Archive) {
		r := Must(a.Record(ref))
		if ref.Channel == "cboe.1" {
			r.SetFeed(moldcast.Feed{Name: "cboe-pitch", Unit: 1})
		}
		change(r)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	})
}

func appendAt(r *store.Recording, q Seq, at time.Time) {
	p := Packet(r.Ref(), q, q+1)
	p.Time = moldcast.StampOf(at)
	p.Arrival = p.Time
	Must(r.Append(p))
}

// passDay records a complete day, and signs in its night. It returns the problems.
func (s *site) passDay() []string {
	day := s.days
	s.days++
	for _, channel := range []string{"itch", "cboe.1"} {
		s.record(sessionOn(channel, day), func(r *store.Recording) {
			for q := range Seq(10) {
				appendAt(r, 1+q, timeOn(day, 8+float64(q)))
			}
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 11, Stamp: moldcast.StampOf(timeOn(day, 17.1))})
		})
	}
	return s.sign().Problems
}

// verdictsOn returns the signed line about a day, and the verdict of a verification.
func (s *site) verdictsOn(channel string, day int) (signed string, verified store.Verdict) {
	a := s.Reader()
	defer a.Close()
	chain := Must(statement.Read(Ctx, Must(a.Disk()), func(store.Ref) bool { return true }))
	date := timeOn(day, 0).Format(time.DateOnly)
	for _, d := range Must(verify.Judge(Ctx, a, verify.Request{Names: []string{date}, Now: a.Now(), NeedsProof: true})).Days {
		if d.Channel == channel {
			verified = d.Verdict
		}
	}
	return chain.Hours["hours "+date+" "+channel], verified
}

func TestASignedDayIsCorrectedAfterAMishap(t *testing.T) {
	const day = 1
	mishaps := map[string]func(*site, store.Ref){
		"a late loss": func(s *site, ref store.Ref) {
			s.record(ref, func(r *store.Recording) { appendAt(r, 20, timeOn(day, 17.5)) })
		},
		"a take with a loss and no times": func(s *site, ref store.Ref) {
			ref.Take = 2
			s.record(ref, func(r *store.Recording) {
				r.Start(1)
				r.Expect(9)
			})
		},
		"a deleted folder":   func(s *site, ref store.Ref) { Check(s.RemoveAll("/a/" + ref.Dir())) },
		"a deleted manifest": func(s *site, ref store.Ref) { Check(s.Remove("/a/" + ref.File(disk.ManifestFile))) },
	}
	first := newSite(t)
	selects := envtest.Sampler(3)
	for _, name := range slices.Sorted(maps.Keys(mishaps)) {
		for _, channel := range []string{"itch", "cboe.1"} {
			for _, hasBadNight := range []bool{false, true} {
				isQuick := selects()
				t.Run(fmt.Sprint(name, "/", channel, "/bad night ", hasBadNight), func(t *testing.T) {
					if !isQuick {
						envtest.LongOnly(t)
					}
					t.Parallel()
					s := siteOn(first.on(first.Crash(100)), first.days)
					s.passDay() // The copy has other file times, so this night fills the caches again.
					if signed, _ := s.verdictsOn(channel, day); !strings.HasPrefix(signed, "complete,") {
						t.Fatalf("before the mishap, the signed line is %q", signed)
					}

					mishaps[name](s, sessionOn(channel, day))
					if hasBadNight {
						s.failing[fmt.Sprint("itch/D", s.days)] = true
						wantText(t, s.passDay(), "the trading hours are left out")
						clear(s.failing)
					}
					s.passDay()
					signed, verified := s.verdictsOn(channel, day)
					if verified == store.Complete || !strings.HasPrefix(signed, string(verified)+",") {
						t.Errorf("the signed line is %q, and the verdict is %q", signed, verified)
					}
				})
			}
		}
	}
}

func TestADamagedSectorInAnOldManifestIsReported(t *testing.T) {
	s := newSite(t)
	s.damaged = "/a/" + sessionOn("itch", 0).File(disk.ManifestFile)
	wantText(t, s.passDay(), "itch/D0")
}
