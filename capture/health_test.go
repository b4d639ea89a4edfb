package capture

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store/report"
)

// want checks the state of the channel and its reasons.
func (l *late) want(want string) Status {
	l.t.Helper()
	st := l.status()
	got := st.State
	for _, r := range st.Reasons {
		got += " " + r.Reason + r.Line
	}
	if got != want || (st.Since != nil) != (len(st.Reasons) > 0) {
		l.t.Fatalf("state %q since %v, want %q", got, st.Since, want)
	}
	return st
}

func (l *late) logged(what string, n int) {
	l.t.Helper()
	if got := l.log.count(what); got != n {
		l.t.Fatalf("%q is logged %d times, want %d\n%s", what, got, n, l.log.b.String())
	}
}

// sendFor sends 10 messages a second on line A.
func (l *late) sendFor(d time.Duration) {
	for range d / (100 * time.Millisecond) {
		time.Sleep(100 * time.Millisecond)
		l.send(1)
	}
}

func startLive(c *Config) { c.Receiver.Arbiter.From = 0 }

func twoLines(c *Config) {
	startLive(c)
	c.Lines = append(c.Lines, Line{Addr: group(1)})
}

func TestGapDegradesUntilItIsLost(t *testing.T) {
	virtual(t, true, startLive, func(l *late) {
		l.want("ok")
		l.head += 10
		l.sendFor(900 * time.Millisecond)
		l.logged("degraded", 0)
		l.sendFor(4 * time.Second)
		st := l.want("degraded gap")
		l.logged("degraded: a gap stays open", 1)
		if o := st.Open; o.Gaps != 1 || o.Messages != 10 || o.Ranges[0].FirstSeq != 10003 || o.Ranges[0].LastSeq != 10012 || o.Ranges[0].Tries < 2 {
			t.Errorf("open: %+v", o)
		}
		if lag, rate := st.Sessions[0].LagSeconds, st.Rate.Messages; lag < 4.5 || lag > 5 || rate < 9 || rate > 11 {
			t.Errorf("the lag is %v s and the rate %v", lag, rate)
		}
		if lost := st.Sessions[0].Lost; lost != 0 || st.Sessions[0].OpenGaps != 1 {
			t.Errorf("%d messages of an open gap count as lost", lost)
		}
		l.sendFor(6 * time.Second)
		if s := l.status().Sessions[0]; s.Lost != 10 || s.LastLost.String() != "10003..10012 (unrecoverable)" {
			t.Errorf("%d messages are lost, the last in %v", s.Lost, s.LastLost)
		}
		if d := l.want("ok").Degraded[0]; d.Reason != ReasonGap || d.Times != 1 || d.Now || math.Round(d.Seconds) != 10 {
			t.Errorf("%+v", d)
		}
		l.logged("resolved: a gap stays open", 1)
		l.wantProblems("messages_lost request_server")
		l.logged("the request server 127.0.0.1:9 has not answered", 1)
	})
}

func TestLineIsLossyWhileItMissesMessages(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	virtual(t, true, startLive, func(l *late) {
		for _, step := range []struct {
			skip  moldcast.Seq
			then  time.Duration
			lossy bool
		}{
			{0, 6 * time.Minute, false},
			{20, 3 * time.Second, true}, // This is less than 1 % of all messages.
			{0, 3 * time.Minute, false},
			{200, 3 * time.Minute, true},
		} {
			l.head += step.skip
			l.sendFor(step.then)
			if line := l.status().Lines[0]; line.Lossy != step.lossy {
				t.Errorf("after %+v: %+v", step, line)
			}
		}
	})
}

func TestSilenceDegrades(t *testing.T) {
	virtual(t, false, twoLines, func(l *late) {
		time.Sleep(5 * time.Second)
		l.want("degraded no_packets")
		l.logged("no packet on any line; 239.255.0.1:26400", 1)
		l.logged("; 239.255.0.2:26400", 1)
		l.sendFor(2 * time.Second)
		l.want("degraded line_silentB")
		l.logged("resolved: no packets", 1)
		l.sendFor(4 * time.Second)
		l.logged("line B (239.255.0.2:26400) is silent", 1)
		l.offerOn(1, control(l.head, 0))
		l.want("ok")
		l.logged("resolved: line B is silent", 1)
		l.offer(control(l.head, moldcast.EndCount))
		time.Sleep(2 * time.Minute)
		l.want("ended")
		if l.archive.take(1).Activity().Local {
			t.Error("the recording is still open")
		}
	})
}

// The virtual clock begins at midnight UTC.
func TestSilenceDegradesOnlyWithinTheHours(t *testing.T) {
	virtual(t, false, func(c *Config) {
		startLive(c)
		if err := c.Calendar.Week.UnmarshalText([]byte("Mon-Sun 00:01-00:02 UTC")); err != nil {
			t.Fatal(err)
		}
	}, func(l *late) {
		l.sendFor(10 * time.Second)
		l.want("ok")
		l.offer(control(l.head, moldcast.EndCount))
		time.Sleep(52 * time.Second)
		l.want("ended")
		l.logged("degraded", 0)
		time.Sleep(5 * time.Second)
		if !*l.want("degraded no_packets").Trading {
			t.Error("the channel is not within its hours")
		}
		time.Sleep(time.Minute)
		l.want("ended")
		l.wantProblems("")
	})
}

func TestContradictingLineDegrades(t *testing.T) {
	virtual(t, false, twoLines, func(l *late) {
		sendOnBoth := func(packets int, change byte) {
			for range packets {
				time.Sleep(100 * time.Millisecond)
				l.send(1)
				other := packet(l.head-1, l.head)
				other[len(other)-1] ^= change
				l.offerOn(1, other)
			}
		}
		sendOnBoth(5, 0)
		sendOnBoth(40, 1)
		l.want("degraded line_conflictB")
		l.logged("line B (239.255.0.2:26400) carries other", 1)
		if doubts := l.archive.take(1).Info().Doubts; len(doubts) != 2 || doubts[0].Reason != moldcast.Conflict || doubts[1].Reason != moldcast.Strays {
			t.Errorf("the doubts are %v", doubts)
		}
		sendOnBoth(30, 0)
		l.want("ok")
		l.logged("resolved: line B differs", 1)
	})
}

func TestFeedWithoutHeartbeatsMayBeSilent(t *testing.T) {
	virtual(t, false, func(c *Config) {
		twoLines(c)
		c.Receiver.Framing = feed.Raw{}
	}, func(l *late) {
		time.Sleep(10 * time.Second)
		l.want("ok")
		l.send(1)
		l.want("degraded line_silentB")
	})
}

func TestQualityOfLinesIsStoredDuringTheCapture(t *testing.T) {
	virtual(t, false, twoLines, func(l *late) {
		for i := range 10 {
			l.send(1)
			if time.Sleep(time.Millisecond); i != 5 {
				l.offerOn(1, packet(l.head-1, l.head))
			}
		}
		time.Sleep(statsEvery + 2*time.Second)
		detail, err := report.Show(l.archive.Archive, l.archive.take(1).Ref())
		var st CaptureStats
		if err != nil || len(detail.CaptureList) != 1 || json.Unmarshal(detail.CaptureList[0].Stats, &st) != nil {
			t.Fatalf("%+v: %v", detail.CaptureList, err)
		}
		if a, b := st.Lines[0], st.Lines[1]; a.Taken != 12 || a.First != 9 || b.Messages != 9 || b.Lost != 1 || b.Skew.Max != 0.001 {
			t.Errorf("%+v", st.Lines)
		}
	})
}

func TestWrongSessionIsLogged(t *testing.T) {
	virtual(t, false, func(c *Config) { c.Receiver.Arbiter.Sessions = []moldcast.Session{sessionOf(1)} }, func(l *late) {
		l.sendFor(2 * time.Second)
		l.logged("packets arrive, but none is recorded", 1)
	})
}

func TestSilentStandbyLineIsHealthy(t *testing.T) {
	withStandby := func(c *Config) {
		twoLines(c)
		c.Lines[1].Standby = true
	}
	virtual(t, false, withStandby, func(l *late) {
		l.sendFor(5 * time.Second)
		if state := l.want("ok").Lines[1].State; state != LineStandby {
			t.Errorf("line B is %s", state)
		}
	})
}

// wantProblems checks the kinds and lines that the judgement names.
func (l *late) wantProblems(want string) {
	l.t.Helper()
	var got []string
	for _, g := range health.Judge(health.Node{Now: time.Now(), Channels: []health.Channel{l.status().Facts()}}).Problems {
		got = append(got, string(g.Kind)+g.Cases[0].Line)
	}
	if strings.Join(got, " ") != want {
		l.t.Fatalf("the problems are %q, want %q", got, want)
	}
}

func beforeTheOpen(c *Config) {
	twoLines(c)
	_ = c.Calendar.Week.UnmarshalText([]byte("Mon-Sun 09:30-16:00 UTC"))
}

func TestDeadLineIsFoundBeforeTheOpen(t *testing.T) {
	virtual(t, false, beforeTheOpen, func(l *late) {
		l.sendFor(5 * time.Second)
		for range 3 {
			time.Sleep(time.Minute)
			l.wantProblems("line_silentB")
			l.offer(control(l.head, 0))
		}
		l.logged("degraded", 1)
		time.Sleep(2 * time.Minute)
		l.wantProblems("")
	})
}

func TestFirstPacketAfterAPauseBlamesNoLine(t *testing.T) {
	virtual(t, false, beforeTheOpen, func(l *late) {
		for pause := time.Second; pause < 10*time.Minute; pause *= 3 {
			time.Sleep(pause)
			l.send(1)
			l.wantProblems("")
			time.Sleep(4 * time.Second)
			l.wantProblems("")
			l.offerOn(1, packet(l.head-1, l.head))
		}
		l.logged("degraded", 0)
	})
}

func TestOnlyRepeatedLossMakesALineAProblem(t *testing.T) {
	virtual(t, false, twoLines, func(l *late) {
		send := func(packets int, isLost func(int) bool) {
			for i := range packets {
				l.sendFor(100 * time.Millisecond)
				if !isLost(i) {
					l.offerOn(1, packet(l.head-1, l.head))
				}
			}
		}
		send(100, func(i int) bool { return i/20 == 1 })
		l.wantProblems("")
		send(100, func(i int) bool { return i%12 == 0 })
		l.wantProblems("line_lossyB")
		send(1300, func(int) bool { return false })
		l.wantProblems("")
	})
}

func TestADeadUnitIsFoundAmongLiveOnes(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	virtual(t, false, func(c *Config) { c.Receiver.Framing = feed.Cboe{}; startLive(c) }, func(l *late) {
		beat := func(seconds int, units ...byte) {
			for range seconds {
				time.Sleep(time.Second)
				for _, unit := range units {
					l.offer([]byte{8, 0, 0, unit, 21, 0, 0, 0})
				}
			}
		}
		for q := range byte(40) {
			l.offer([]byte{10, 0, 1, 1 + q%2, 1 + q/2, 0, 0, 0, 2, 0x99})
		}
		beat(600, 1, 2)
		l.wantProblems("")
		beat(600, 1)
		l.wantProblems("no_packets")
		beat(2, 1, 2)
		l.wantProblems("")
	})
}

func TestHostDropsAreAProblemForAWhile(t *testing.T) {
	virtual(t, false, beforeTheOpen, func(l *late) {
		l.wantProblems("")
		l.c.receiver.Do(l.t.Context(), l.c.noteUnknownLoss)
		time.Sleep(time.Second)
		l.send(1)
		time.Sleep(rememberProblem - time.Minute)
		l.wantProblems(string(health.HostDrops))
		time.Sleep(2 * time.Minute)
		l.wantProblems("")
	})
}

func TestMessagesThatStayUndurableAreAProblem(t *testing.T) {
	virtual(t, true, func(c *Config) {
		startLive(c)
		c.Receiver.Arbiter.Gap.Timeout = 2 * maxLag
	}, func(l *late) {
		l.head++
		for i, want := range []bool{false, true, false} {
			l.sendFor(maxLag - 5*time.Second)
			problems := l.status().Facts().Problems
			if slices.ContainsFunc(problems, func(p health.Problem) bool { return p.Kind == health.Lagging }) != want {
				t.Errorf("step %d: %+v", i, problems)
			}
		}
	})
}

func TestOnlyTheLastQuarterOfADailyQuotaIsLow(t *testing.T) {
	for quota, isLow := range map[string]bool{
		`{"name": "requests_per_day", "limit": 100, "left": 25}`:   false,
		`{"name": "requests_per_day", "limit": 100, "left": 24}`:   true,
		`{"name": "requests_per_second", "limit": 100, "left": 0}`: false,
	} {
		var c check
		must(0, json.Unmarshal([]byte(`[{"quota": [`+quota+`]}]`), &c.venues))
		if text := c.lowQuota(); (text != "") != isLow {
			t.Errorf("%s: %q", quota, text)
		}
	}
}
