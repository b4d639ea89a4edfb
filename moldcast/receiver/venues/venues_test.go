package venues_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/recovery/venuetest"
	"github.com/moldtape/moldtape/store"
)

// gap loses n packets of a running feed, which then continues for some time.
func (w *world) gap(n int, then time.Duration) {
	w.run(time.Second)
	w.lose(n)
	w.run(then)
}

// realLine returns up to 5,000 packets with messages, from one line of a real capture.
func (w *world) realLine() (datagrams [][]byte) {
	name := map[string]string{
		recovery.Cboe: "real/cboe-edgx-ab", recovery.NYSE: "real/nyse-arca-ab", recovery.CME: "real/cme-ab", recovery.IEX: "iex-2026/deep",
	}[w.config.Feed]
	file := must(os.Open(filepath.Join(envtest.Corpus(w), "../feeds", name+".pcap.zst")))
	defer file.Close()
	reader := must(capfile.NewReader(file, dissect.Options{}))
	defer reader.Close()
	var line netip.AddrPort
	var parsed feed.Packet
	for p, err := reader.Next(); err != io.EOF && len(datagrams) < 5000; p, err = reader.Next() {
		hasMessages := w.framing.Parse(must(p, err).Payload, &parsed) == nil && parsed.Kind == moldcast.Data
		if hasMessages && (p.Dst == line || !line.IsValid()) {
			line = p.Dst
			datagrams = append(datagrams, bytes.Clone(p.Payload))
		}
	}
	return datagrams
}

func TestMessagesOfTheCorpusAreRecovered(t *testing.T) {
	envtest.Corpus(t)
	each(t, allFeeds, func(w *world) {
		datagrams, random := w.realLine(), envtest.Rand(36, 2)
		w.start()
		for i, d := range datagrams {
			isLost := random.IntN(10) == 0 || i/300 == 1
			w.publish(d, isLost && i > 0 && i < len(datagrams)-1)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		w.wantAll()
	})
}

func TestAGapCostsOneRequest(t *testing.T) {
	each(t, allFeeds, func(w *world) {
		w.start()
		w.gap(3, time.Minute)
		w.gap(99, 2*time.Minute) // The connection outlives the venue's heartbeats.
		w.wantAll()
		w.wantRequests(2)
		if n := len(w.Events(venuetest.Connect)); n > 1 && w.config.Feed != recovery.CME {
			w.Errorf("%d connections", n)
		}
	})
}

func TestGapsAtAndAfterARollOver(t *testing.T) {
	each(t, loginFeeds, func(w *world) {
		w.next = feed.Lap - 22
		w.start()
		w.gap(6, time.Second)
		w.gap(2, time.Second)
		w.wantAll()
	})
}

func TestNYSENamesItsChannelInTheReset(t *testing.T) {
	each(t, []string{recovery.NYSE}, func(w *world) {
		w.config.Options.Product, w.config.Options.Channel = nil, nil
		w.start()
		reset := w.packet(0, 1, false)
		reset[2] = 12
		copy(reset[18:], []byte{1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 42, 43})
		w.publish(reset, false)
		w.next++
		w.gap(2, time.Second)
		w.stop()
		w.start()
		w.gap(2, time.Second)
		w.wantAll()
	})
}

func TestAWrongNYSEChannelCostsOneRefusal(t *testing.T) {
	each(t, []string{recovery.NYSE}, func(w *world) {
		w.config.Options.Channel = new(uint32(8))
		w.start()
		w.gap(2, time.Minute)
		w.wantState(receiver.VenueRefused, capture.ReasonRequestServer)
		w.wantRequests(1)
	})
}

func TestALateJoinLeavesHalfOfTheQuota(t *testing.T) {
	envtest.LongOnly(t)
	each(t, []string{recovery.NYSE}, func(w *world) {
		w.config.Percent = 1 // 100 requests
		w.from = 1
		w.lose(51 * 999)
		w.start()
		w.run(20 * time.Second)
		w.gap(2, 5*time.Second)
		w.wantHoles(moldcast.Quota, 999)
	})
}

func TestALongGapWaitsForTheNextMinute(t *testing.T) {
	envtest.LongOnly(t)
	each(t, []string{recovery.Cboe}, func(w *world) {
		w.config.Percent = 1 // 15 requests a minute
		w.start()
		w.gap(2000, 30*time.Second)
		w.wantState(receiver.VenuePaused, capture.ReasonGap)
		w.run(2 * time.Minute)
		w.wantAll()
		if n := w.status().MessagesLost; n > 0 {
			w.Errorf("%d messages were recorded as lost", n)
		}
	})
}

func TestARefusalForRatePausesTheSource(t *testing.T) {
	each(t, groupFeeds, func(w *world) {
		w.SetFaults(venuetest.Faults{RefusesForRate: true})
		w.start()
		w.gap(2, 25*time.Second)
		w.SetFaults(venuetest.Faults{})
		if w.config.Feed == recovery.Cboe {
			w.wantHoles(moldcast.NotCaptured, 2) // They are not lost.
			w.run(10 * time.Second)
			w.wantAll()
			return
		}
		w.stop()
		w.start()
		w.run(15 * time.Second)
		w.wantState(receiver.VenueSpent, capture.ReasonQuota)
		w.wantHoles(moldcast.Quota, 2)
		w.wantRequests(1)
	})
}

func TestAnOutageCostsNoTryAndNoLogin(t *testing.T) {
	envtest.LongOnly(t)
	each(t, allFeeds, func(w *world) {
		w.config.Percent = 2
		w.unreachable.Store(true)
		w.start()
		w.gap(2, time.Minute)
		w.wantState(receiver.VenueFailing, capture.ReasonRequestServer)
		w.unreachable.Store(false)
		w.run(90 * time.Second)
		w.wantState(receiver.VenueOK, "")
		w.wantAll()
	})
}

func TestChannelsShareTheirLogin(t *testing.T) {
	each(t, groupFeeds, func(w *world) {
		pool := w.newPool()
		w.channel, w.stop = w.capture("one", must(pool.Server(w.config)))
		_, stop := w.capture("two", must(pool.Server(w.config)))
		w.gap(2, time.Second)
		stop()
		w.gap(2, time.Second)
		if holes, n := w.holes(), len(w.Events(venuetest.Connect)); len(holes) > 0 || n != 1 {
			w.Errorf("%d connections; missing: %v", n, holes)
		}
		for _, q := range w.status().Venues[0].Quota {
			if q.Name == "requests_per_day" && q.Limit-q.Left != w.requests() {
				w.Errorf("%+v after %d requests", q, w.requests())
			}
		}
	})
}

func TestNothingIsSentThatCannotBeCounted(t *testing.T) {
	each(t, loginFeeds, func(w *world) {
		w.start()
		file := must(filepath.Glob(w.quotaDir + "/*"))[0]
		must(0, os.WriteFile(file, []byte("garbage"), 0))
		w.gap(2, 5*time.Second)
		w.wantState(receiver.VenueFailing, capture.ReasonRequestServer)
		w.wantRequests(0)
		must(0, os.Remove(file))
		w.run(5 * time.Second)
		w.wantAll()
	})
}

// resend sends messages of all units to the group of answers, as if somebody had requested them.
func (w *world) resend(from mcast.Socket, seqs ...moldcast.Seq) {
	for _, q := range seqs {
		for unit := range uint32(w.units()) {
			w.answer(from, w.packet(unit+1, q, true), answerGroup)
		}
	}
	time.Sleep(time.Millisecond)
}

func TestAnswersToOthersFillWhatOurRequestsLeave(t *testing.T) {
	each(t, groupFeeds, func(w *world) {
		w.start()
		w.gap(1, time.Second)
		w.SetFaults(venuetest.Faults{Lacks: func(byte, uint64) bool { return true }})
		missing := w.next
		w.lose(3)
		w.run(10 * time.Second)
		w.resend(w.group, missing, missing+1, missing+2, missing+1000)
		w.run(time.Second)
		w.wantDoubt(missing)
		if doubts := w.archive.Resident().Views()[0].Info().Doubts; len(doubts) != 1 {
			w.Errorf("want one discontinuity for the answer: %v", doubts)
		}
	})
}

// The address of the venue also sends another channel or day. Whenever that hits a gap, and whichever
// packets are lost, no foreign message is stored without a doubt.
func TestForeignAnswersAreNeverStoredUnnoticed(t *testing.T) {
	type foreignCase struct {
		loseEvery int64        // 1 loses all answers to our own requests, and 0 none
		delayMS   int          // from the gap to the three packets that fill it
		foreign   moldcast.Seq // which of them is foreign, from 0
	}
	cases := []foreignCase{{loseEvery: 1, delayMS: 2822, foreign: 1}} // Nothing in that batch repeats a stored message.
	for seed := range uint64(envtest.Size(20, 1)) {
		random := envtest.Rand(seed, 36)
		cases = append(cases, foreignCase{int64(seed % 2), random.IntN(2)*random.IntN(3000) + 5, moldcast.Seq(random.IntN(3))})
	}
	for _, c := range cases {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			each(t, groupFeeds, func(w *world) {
				w.start()
				w.gap(1, time.Second)
				w.loseEvery.Store(c.loseEvery)
				missing := w.next
				w.lose(3)
				w.step(false)
				time.Sleep(time.Duration(c.delayMS) * time.Millisecond)
				for q := missing; q < missing+3; q++ {
					if q == missing+c.foreign {
						w.take = 1
					}
					must(w.group.Send([][]byte{w.packet(1, q, true)}))
					w.take = 0
				}
				w.run(10 * time.Second)
				w.loseEvery.Store(0)
				w.run(40 * time.Second)
				if c.loseEvery == 0 || w.archive.Resident().Views()[0].DiscontinuitiesIn(moldcast.Range{First: 1, Next: w.next}).Empty() {
					w.holes() // This compares each message.
				}
			})
		})
	}
}

func TestAnAnswerFromAfterARestartFillsNothingUnnoticed(t *testing.T) {
	each(t, groupFeeds, func(w *world) {
		w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return q == 21 }})
		w.start()
		w.gap(1, time.Second)
		w.gap(1, 8*time.Second)
		w.NewDay()
		w.take++
		w.next = 1
		w.lose(30)
		w.resend(w.group, 21)
		w.run(8 * time.Second)
		for _, v := range w.archive.Resident().Views() {
			if v.Ref().Take == 1 && len(v.Holes()) != 1 && v.DiscontinuitiesIn(moldcast.Only(21)).Empty() {
				w.Errorf("%v has the holes %v, and no doubt", v.Ref(), v.Holes())
			}
		}
	})
}

// serveOtherDay gives the server other messages under the same numbers.
func (w *world) serveOtherDay() {
	w.NewDay()
	w.take++
	for q := moldcast.Seq(1); q < w.next+1000; q++ {
		for unit := range uint32(w.units()) {
			w.add(w.packet(unit+1, q, false))
		}
	}
	w.take--
	w.add = func([]byte) {}
}

func TestAServerWithAnotherTakeFillsNothing(t *testing.T) {
	each(t, allFeeds, func(w *world) {
		w.start()
		w.gap(2, time.Second)
		w.serveOtherDay()
		w.gap(2, 15*time.Second)
		w.wantHoles(moldcast.Unrecoverable, 2)
	})
}

// After a failover, the neighbours of a hole may be equal in both takes.
func TestTheTakeBeforeARestartIsNotRepaired(t *testing.T) {
	each(t, loginFeeds, func(w *world) {
		w.unreachable.Store(true)
		w.start()
		w.gap(2, 5*time.Second)
		w.NewDay()
		for w.next = 1; w.next < 200; {
			w.take = 1
			if w.next == 20 || w.next == 23 {
				w.take = 0
			}
			w.step(false)
		}
		w.unreachable.Store(false)
		w.gap(2, 30*time.Second)
		for _, v := range w.archive.Resident().Views() {
			if holes := v.Holes(); len(holes) != 2-v.Ref().Take {
				w.Errorf("%v has the holes %v", v.Ref(), holes)
			}
		}
	})
}

func TestARestartOfTheCaptureLeavesNoDoubt(t *testing.T) {
	each(t, allFeeds, func(w *world) {
		w.start()
		w.run(time.Second)
		w.stop()
		w.archive.Close()
		w.openArchive()
		w.run(4 * time.Second)
		w.start()
		w.run(5 * time.Second)
		w.wantAll()
		w.wantRequests(3)
	})
}

func TestTheRequestOfAClientIsPassedOn(t *testing.T) {
	each(t, allFeeds, func(w *world) {
		w.lose(300)
		w.start()
		w.run(time.Second)
		for _, v := range w.archive.Resident().Views() {
			w.channel.Want(v.Ref().Session, moldcast.Range{First: 1, Next: 10})
		}
		w.run(5 * time.Second)
		w.wantAll()
	})
}

// recordHoles records a late join and ten holes, without a server.
func (w *world) recordHoles() {
	w.lose(50)
	_, stop := w.capture("test")
	for range 10 {
		w.gap(3, 10*time.Second)
	}
	stop()
}

// repair repairs all recordings, and returns the last error.
func (w *world) repair() (err error) {
	for _, v := range w.archive.Resident().Views() {
		job := &repair.Job{
			Log: slog.New(slog.DiscardHandler), Hurry: context.Background(),
			Progress: func(string) (func(store.Progress), func()) { return func(store.Progress) {}, func() {} },
		}
		job.Upload = func(context.Context, *store.Archive) error { return nil }
		must(0, job.Select(w.archive, v.Ref()))
		must(0, job.AddVenue(receiver.Config{Venues: []receiver.Venue{must(w.newPool().Server(w.config))}}, 10*time.Second))
		_, err = job.Run(context.Background(), w.archive)
		job.Close()
		w.openArchive()
	}
	return err
}

func TestRepairNeedsAboutOneRequestForAHole(t *testing.T) {
	each(t, allFeeds, func(w *world) {
		w.recordHoles()
		if err := w.repair(); err != nil {
			w.Error(err)
		}
		w.wantAll()
		w.wantRequests(10 + 6)
	})
}

func TestRepairSaysWhyAServerIsUseless(t *testing.T) {
	envtest.LongOnly(t)
	for text, prepare := range map[string]func(*world){
		"refuses the login": func(w *world) { w.SetFaults(venuetest.Faults{RefusesLogin: true}) },
		"cannot be reached": func(w *world) { w.unreachable.Store(true) },
		"another take":      (*world).serveOtherDay,
	} {
		t.Run(text, func(t *testing.T) {
			each(t, loginFeeds, func(w *world) {
				w.recordHoles()
				prepare(w)
				if err := w.repair(); err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "secret") {
					w.Error(err)
				}
			})
		})
	}
}

func TestRepairDoubtsWhatAnUnknownSenderSends(t *testing.T) {
	each(t, groupFeeds, func(w *world) {
		unknownSender := must(w.network.Dial(mcast.SendConfig{Addr: answerGroup, Bind: netip.MustParseAddrPort("127.0.0.66:1")}))
		w.recordHoles()
		w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return q == 71 }})
		w.take++
		forged := [][]byte{w.packet(1, 71, true), w.packet(1, 294, true)}
		w.forge.Store(new(func() { _, _ = unknownSender.Send(forged) }))
		if w.repair() == nil {
			w.Error("the repair has succeeded")
		}
		w.wantForeignDoubted()
	})
}

func TestASlowServerStillRepairs(t *testing.T) {
	envtest.LongOnly(t)
	each(t, allFeeds, func(w *world) {
		w.delay.Store(int64(1500 * time.Millisecond))
		w.start()
		for range 3 {
			w.gap(3, 20*time.Second)
		}
		w.wantAll()
	})
}

func TestTheLastTryOutlastsAShortFault(t *testing.T) {
	each(t, allFeeds, func(w *world) {
		w.SetFaults(venuetest.Faults{Lacks: func(byte, uint64) bool { return true }})
		w.start()
		w.gap(3, 3*time.Second)
		w.SetFaults(venuetest.Faults{})
		w.run(10 * time.Second)
		w.wantAll()
	})
}

func TestASecondServerSendsWhatTheFirstLacks(t *testing.T) {
	each(t, []string{recovery.CME}, func(w *world) {
		pool, first := w.newPool(), w.config
		first.Addr = mcast.At(netip.MustParseAddrPort("127.0.0.8:1"))
		empty, dial := &venuetest.CME{User: "firm", Password: "secret", Channel: 310}, pool.Dial
		pool.Dial = func(ctx context.Context, addr mcast.Remote) (net.Conn, error) {
			if addr != first.Addr {
				return dial(ctx, addr)
			}
			client, server := net.Pipe()
			go empty.Serve(server)
			return client, nil
		}
		w.channel, w.stop = w.capture("test", must(pool.Server(first)), must(pool.Server(w.config)))
		w.gap(3, 5*time.Second)
		w.gap(3, time.Second)
		w.wantAll()
	})
}

func TestCMEHasOneLogoutForEveryRefusal(t *testing.T) {
	each(t, []string{recovery.CME}, func(w *world) {
		w.start()
		w.gap(2, time.Second)
		w.SetFaults(venuetest.Faults{RefusesLogin: true})
		w.gap(2, time.Second)
		w.SetFaults(venuetest.Faults{})
		w.run(80 * time.Second)
		w.wantAll()
		w.SetFaults(venuetest.Faults{RefusesForRate: true})
		w.gap(2, 5*time.Second)
		w.gap(2, 5*time.Second)
		w.wantState(receiver.VenueFailing, capture.ReasonRequestServer)
	})
}

func TestAClientCannotSpendTheQuota(t *testing.T) {
	each(t, loginFeeds, func(w *world) {
		w.next = 5000
		w.start()
		for range 600 {
			w.run(100 * time.Millisecond)
			w.channel.Want(w.archive.Resident().Views()[0].Ref().Session, moldcast.Range{First: 1, Next: 10})
		}
		w.wantRequests(20)
	})
}

func TestALongGapContinuesAfterAnswersWithoutTheirNeighbour(t *testing.T) {
	each(t, []string{recovery.Cboe}, func(w *world) {
		w.start()
		w.gap(1, time.Second)
		lower := uint64(w.next - 1)
		w.SetFaults(venuetest.Faults{Lacks: func(_ byte, q uint64) bool { return q == lower || q == lower+501 }})
		w.lose(500)
		w.run(20 * time.Second)
		w.wantDoubt(moldcast.Seq(lower + 500))
		w.SetFaults(venuetest.Faults{})
		w.stop()
		must(0, w.repair())
		w.wantAll()
	})
}

func TestARefusedLoginIsNotRepeatedUntilItChanges(t *testing.T) {
	each(t, loginFeeds, func(w *world) {
		right := must(w.config.Login())
		var inFile atomic.Value
		inFile.Store(recovery.Login{SubID: right.SubID, User: "OLD", Password: "old"})
		w.config.Login = func() (recovery.Login, error) { return inFile.Load().(recovery.Login), nil }
		w.start()
		w.gap(2, 3*time.Second)
		w.wantState(receiver.VenueRefused, capture.ReasonRequestServer)
		if logins := len(w.Events(venuetest.Login)); logins > 1 {
			t.Errorf("%d logins, want at most one", logins)
		}
		inFile.Store(right)
		w.run(5 * time.Second)
		w.wantAll()
	})
}
