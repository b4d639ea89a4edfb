package capture

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// mishap makes one random thing go wrong, or lets the day go on.
func (d *day) mishap() {
	switch d.rng.IntN(14) {
	case 0:
		d.stop()
	case 1:
		d.kill(100)
	case 2:
		d.kill(d.rng.IntN(100))
	case 3:
		d.disk.full.Store(true)
	case 4:
		d.loss = 1
	case 5:
		d.idle(1 + d.rng.IntN(15))
	case 6, 7:
		d.restartSenderOnce()
	default:
		d.recover()
	}
}

func (d *day) restartSenderOnce() {
	if len(d.senders) == mostSenders {
		return
	}
	if d.rng.IntN(2) == 0 {
		d.end()
	}
	d.restartSender()
}

func (d *day) recover() {
	d.disk.full.Store(false)
	d.loss = []float64{0, 0, 0.03, 0.2}[d.rng.IntN(4)]
	d.start()
}

// The method verify checks the property: a complete recording is all that one sender has
// sent, and an intact one is a part of that without a gap.
func TestCompleteMeansAllThatOneSenderSent(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	seen := map[store.Verdict]int{}
	for seed := range uint64(envtest.Size(1000, 10)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runDay(t, seed, 1+int(seed%2), func(d *day) {
				d.hasServer = d.rng.IntN(4) > 0
				d.recover()
				for range d.rng.IntN(10) {
					d.send(1 + d.rng.IntN(80))
					d.mishap()
				}
				d.send(1 + d.rng.IntN(80))
				d.end()
				d.stop()
				d.disk.full.Store(false)
				before := d.verify()
				for _, r := range before.Recordings {
					seen[r.Verdict]++
				}
				if d.rng.IntN(3) > 0 {
					d.seal()
				}
				backup := d.disk.crash(100, d.rng)
				for range 1 + d.rng.IntN(3) {
					d.damage()
				}
				d.wantNothingForgotten(before)
				d.repair(backup)
				d.wantNothingForgotten(before)
			})
		})
	}
	t.Log(seen)
	if seen[store.Complete] < seen[store.Incomplete]/2 {
		t.Errorf("the verdicts are %v, so the test shows too little", seen)
	}
}

// An archive that has lost its only journal and archive.json must not look like a new one.
func TestLossOfTheOnlyJournalIsNotForgotten(t *testing.T) {
	t.Parallel()
	for _, lost := range [][]string{
		{"archive.json", "journal/000001"}, // Only the empty folder of the recording shows that a journal has existed.
		{"archive.json", "journal/000001", "audit.log"},
	} {
		for _, hasHole := range []bool{false, true} {
			runDay(t, 1, 1, func(d *day) {
				d.hasServer = true
				d.start()
				d.send(41)
				d.disk.full.Store(hasHole)
				d.send(51)
				d.idle(4)
				d.loss = 1
				d.send(61)
				d.end()
				d.stop()
				d.disk.full.Store(false)
				d.loseAndRepair(func() { d.remove(lost...) })
			})
		}
	}
}

// The first take ends unseen, and the node joins the second one late. Then each take loses a segment.
func TestRepairOfTwoDamagedTakesImprovesNoVerdict(t *testing.T) {
	t.Parallel()
	runDay(t, 1, 1, func(d *day) {
		d.hasServer = true
		for _, packets := range []int{78, 22} {
			d.start()
			d.send(packets)
			d.stop()
			d.send(9)
		}
		d.end()
		d.restartSender()
		d.send(44)
		d.start()
		d.send(3)
		d.disk.full.Store(true)
		d.send(31)
		d.idle(6)
		d.disk.full.Store(false)
		d.send(73)
		d.end()
		d.stop()
		d.seal()
		d.loseAndRepair(func() {
			for _, take := range []string{"TEST@1", "TEST@2"} {
				segments := slices.DeleteFunc(d.disk.files(dayArchive+"/recordings/test/"+take), func(name string) bool { return path.Ext(name) != ".sst" })
				must(0, d.disk.mem.Remove(segments[len(segments)-1]))
			}
		})
	})
}

func (d *day) remove(names ...string) {
	for _, name := range names {
		must(0, d.disk.mem.Remove(path.Join(dayArchive, name)))
	}
}

// loseAndRepair makes a backup, calls damage, and repairs the archive from that backup.
func (d *day) loseAndRepair(damage func()) {
	d.t.Helper()
	before := d.verify()
	backup := d.disk.crash(100, d.rng)
	damage()
	d.wantNothingForgotten(before)
	d.repair(backup)
	d.wantNothingForgotten(before)
}

// wantNothingForgotten checks that damage costs no message in silence, and improves no verdict.
func (d *day) wantNothingForgotten(before verify.Report) {
	d.t.Helper()
	after := d.verify()
	if d.isTorn { // Damage to these records is the same as a power failure.
		return
	}
	if after.Verdict.Sound() && (after.Messages != before.Messages || !before.Verdict.Sound()) {
		d.t.Errorf("the archive was %s with %d messages, and is %s with %d", before.Verdict, before.Messages, after.Verdict, after.Messages)
	}
}

func TestOrdinaryBadDayIsComplete(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for seed := range uint64(envtest.Size(200, 4)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runDay(t, seed, 2, func(d *day) {
				d.hasServer = true
				d.loss = 0.03
				d.start()
				steps := []func(){
					func() { d.stop(); d.pass(); d.start() },
					func() { d.kill(d.rng.IntN(101)); d.pass(); d.start() },
					func() { d.idle(60 + d.rng.IntN(60)) },
					func() { d.idle(60 + d.rng.IntN(60)) },
				}
				for _, i := range d.rng.Perm(len(steps)) {
					d.send(1 + d.rng.IntN(300))
					steps[i]()
				}
				d.send(d.rng.IntN(300))
				d.end()
				d.stop()
				d.want(store.Complete)
			})
		})
	}
}

// pass lets the venue go on for a random time.
func (d *day) pass() {
	d.send(d.rng.IntN(200))
	d.idle(d.rng.IntN(5))
	time.Sleep(time.Duration(d.rng.IntN(500)) * time.Millisecond)
}

// eachEnd runs a day once for each way in which the node can end.
func eachEnd(t *testing.T, name string, fn func(d *day, endNode func())) {
	for end, percent := range map[string]int{"stop": -1, "kill": 100, "power failure": 0} {
		t.Run(name+"/"+end, func(t *testing.T) {
			runDay(t, 1, 1, func(d *day) {
				fn(d, func() {
					if percent < 0 {
						d.stop()
					} else {
						d.kill(percent)
					}
				})
			})
		})
	}
}

// wantAlways checks the verdict now, and after the journal has been sealed.
func (d *day) wantAlways(verdict store.Verdict) verify.Report {
	d.t.Helper()
	d.want(verdict)
	d.disk.full.Store(false)
	d.disk.low.Store(false)
	d.seal()
	return d.want(verdict)
}

func TestMessagesThatAFullDiskRefusesAreMissing(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	for _, isHard := range []bool{false, true} {
		for _, hasEnd := range []bool{false, true} {
			for _, isSealed := range []bool{false, true} {
				eachEnd(t, fmt.Sprint(isHard, hasEnd, isSealed), func(d *day, endNode func()) {
					d.start()
					d.send(500)
					if isSealed { // The loss then needs a new journal.
						must(0, d.node.archive.Seal(d.t.Context(), nil))
					}
					d.disk.full.Store(isHard)
					d.disk.low.Store(true)
					d.idle(2)
					d.send(500)
					if hasEnd {
						d.end()
					}
					time.Sleep(2 * time.Second)
					endNode()
					if r := d.wantAlways(store.Incomplete); r.Messages+r.Missing != 4000 {
						d.t.Errorf("%d messages and %d missing, want 4000 in all", r.Messages, r.Missing)
					}
				})
			}
		}
	}
}

func TestDropsAfterTheLastPacketAreALossUntilTheHeadIsKnown(t *testing.T) {
	t.Parallel()
	dropLast := func(d *day, packets int) {
		d.start()
		d.send(100)
		d.loss = 1
		d.send(packets)
		d.loss = 0
		d.node.ports[0].dropped.Add(1869)
		time.Sleep(time.Second)
	}
	eachEnd(t, "silence", func(d *day, endNode func()) {
		dropLast(d, 50)
		endNode()
		if doubts := d.wantAlways(store.Incomplete).Recordings[0].Doubts; fmt.Sprint(doubts) != "[after 400 (dropped)]" {
			d.t.Errorf("doubts: %v", doubts)
		}
	})
	eachEnd(t, "only heartbeats were dropped", func(d *day, endNode func()) {
		dropLast(d, 0)
		d.idle(3)
		endNode()
		d.wantAlways(store.Intact)
	})
	eachEnd(t, "repaired", func(d *day, endNode func()) {
		d.hasServer = true
		dropLast(d, 50)
		d.end()
		endNode()
		d.wantAlways(store.Complete)
	})
}

// copyFrom fetches the date of the day from the archive on another disk, as a repair of that date does.
func (d *day) copyFrom(other *day) {
	theirs := must(store.Open(dayArchive, other.disk.options()))
	defer theirs.Close()
	ours := must(store.OpenWriter(dayArchive, d.disk.options()))
	defer ours.Close()
	calendars := must(ours.Calendars(time.Now(), store.WholeLog))
	midnight := moldcast.StampOf(time.Now().Truncate(24 * time.Hour))
	date := store.Times{From: midnight, To: midnight + oneDay}
	_ = repair.NewSync(ours, "test", silent).Channel(d.t.Context(), repair.ArchiveSite(theirs, "other"), calendars, "test", date) // The verdict shows what has failed.
}

func TestACopyInheritsALossOfUnknownSize(t *testing.T) {
	t.Parallel()
	runDay(t, 1, 1, func(d *day) {
		d.start()
		d.send(100)
		d.node.ports[0].dropped.Add(1)
		time.Sleep(time.Second)
		d.stop()
		copied := &day{t: d.t, disk: newDayDisk(vfs.NewCrashableMem()), senders: d.senders}
		copied.copyFrom(d)
		d.copyFrom(copied)
		for _, site := range []*day{d, copied} {
			if r := site.verify(); r.Verdict.Sound() || r.Messages != 400 {
				d.t.Errorf("%s with %d messages", r.Verdict, r.Messages)
			}
		}
	})
}

func TestOurBackupFromBeforeAConflictDoesNotSettleIt(t *testing.T) {
	t.Parallel()
	runDay(t, 1, 1, func(d *day) {
		d.start()
		d.send(100)
		d.end()
		d.stop()
		backup := &day{disk: d.disk.crash(100, d.rng)}
		a := must(store.OpenWriter(dayArchive, d.disk.options()))
		w := must(a.Record(must(a.Refs(""))[0]))
		w.AddDoubt(moldcast.Doubt{Reason: moldcast.Conflict, Range: moldcast.Range{First: 397, Next: 401}})
		must(0, errors.Join(w.Close(), a.Close()))
		d.copyFrom(backup)
		d.want(store.Unverified)
	})
}

func TestKillLeavesUndecidedPacketsStoredOrALoss(t *testing.T) {
	t.Parallel()
	for _, packets := range []int{1, 3, 10, 40} {
		eachEnd(t, fmt.Sprint(packets), func(d *day, endNode func()) {
			d.start()
			d.send(200)
			d.restartSender()
			d.send(packets)
			time.Sleep(200 * time.Millisecond)
			endNode()
			isStray := packets == 1 && !d.isTorn // A stop decides, and one packet begins no take.
			if r := d.verify(); r.Verdict.Sound() && r.Messages != uint64(800+4*packets+1) && !isStray {
				d.t.Errorf("%s with %d messages", r.Verdict, r.Messages)
			}
		})
	}
}

// nysePacket returns one message. That with the number 1 is a Sequence Number Reset.
func nysePacket(day byte, q moldcast.Seq) []byte {
	flag, kind := byte(11), byte(100)
	if q == 1 {
		flag, kind = 12, 1
	}
	b := binary.LittleEndian.AppendUint32([]byte{22, 0, flag, 1}, uint32(q))
	return append(b, day, 0, 0, 0, 0, 0, 0, 0, 6, 0, kind, 0, day, byte(q))
}

func TestMessagesAfterAResetSurviveAKill(t *testing.T) {
	t.Parallel()
	for _, messages := range []moldcast.Seq{5, 100} {
		eachEnd(t, fmt.Sprint(messages), func(d *day, endNode func()) {
			d.tune = func(c *Config) { c.Receiver.Framing = feed.NYSE{} }
			d.start()
			for day, last := range []moldcast.Seq{500, messages} {
				for q := moldcast.Seq(1); q <= last; q++ {
					d.offer(nysePacket(byte(day), q))
				}
				time.Sleep(time.Second)
			}
			endNode()
			if r := d.wantAlways(store.Intact); r.Sessions != 2 || r.Messages != uint64(500+messages) {
				d.t.Errorf("%d recordings with %d messages", r.Sessions, r.Messages)
			}
		})
	}
}

func TestRestartWhileTheNodeIsDownIsNeverOneSoundTake(t *testing.T) {
	t.Parallel()
	for _, hasServer := range []bool{false, true} {
		eachEnd(t, fmt.Sprint(hasServer), func(d *day, endNode func()) {
			d.hasServer = hasServer
			d.start()
			d.send(100)
			d.idle(1)
			endNode()
			d.restartSender()
			d.send(300)
			d.oldest = 401 // The server holds none of the stored messages, but all others.
			d.start()
			d.send(20)
			d.end()
			d.stop()
			r := d.verify()
			if r.Sessions == 1 && !slices.ContainsFunc(r.Recordings[0].Doubts, moldcast.Doubt.IsOpenDiscontinuity) {
				d.t.Errorf("one take without a possible restart: %+v", r)
			}
		})
	}
}

// refuseWholeSession starts a node that has a request server, and plays a session while its disk is full.
func (d *day) refuseWholeSession() {
	d.hasServer = true
	d.start()
	d.disk.low.Store(true)
	time.Sleep(2 * time.Second)
	d.send(64)
	d.end()
}

func TestRestartedSenderNeverCompletesAnEmptyTake(t *testing.T) {
	t.Parallel()
	for _, loss := range []float64{0, 1} { // The line fills the hole, or the server does.
		runDay(t, 1, 1, func(d *day) {
			d.refuseWholeSession()
			d.restartSender()
			d.disk.low.Store(false)
			time.Sleep(2 * time.Second)
			d.loss = loss
			d.send(100)
			time.Sleep(time.Minute)
			d.stop()
			if r := d.verify(); r.Verdict.Sound() {
				d.t.Errorf("%+v", r)
			}
		})
	}
}

func TestPowerFailureNeverKeepsMessagesWithoutTheirDoubt(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for seed := range uint64(envtest.Size(400, 50)) {
		runDay(t, seed, 1, func(d *day) {
			d.start()
			d.send(50 + int(seed))
			d.idle(1)
			standby := moldcast.Seq(4*(50+seed) + 1 - 8) // It repeats two packets with other bytes.
			for q := standby; q < standby+160; q += 4 {
				d.offer(dayPacket(1, q, q+4))
			}
			d.kill(50)
			d.verify()
		})
	}
}

func TestBackupBesideACaptureKeepsTheVerdictOfSealedRecordings(t *testing.T) {
	t.Parallel()
	runDay(t, 1, 1, func(d *day) {
		d.start()
		d.send(100)
		d.end()
		for step, goOn := range []func(){d.end, d.restartSender, func() { d.send(100) }, func() { d.idle(5) }} {
			goOn()
			backup := &day{t: d.t, disk: d.disk.crash(100, d.rng), senders: d.senders}
			for _, name := range backup.disk.files(dayArchive + "/journal") {
				must(0, backup.disk.mem.Remove(name))
			}
			for i, r := range backup.verify().Recordings {
				if want := []store.Verdict{store.Complete, store.Incomplete}[i]; r.Verdict != want {
					d.t.Errorf("step %d: %v is %s, want %s: %v", step, r.Ref(), r.Verdict, want, r.Faults)
				}
			}
		}
	})
}

// The venue is silent when there is room again, so no line can show which take the server holds.
func TestSessionThatAFullDiskHasRefusedIsCompleteOnlyFromItsOwnServer(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		runDay(t, 1, 1, func(d *day) {
			d.refuseWholeSession()
			time.Sleep(2 * time.Minute)
			verdict := store.Complete
			if restarts {
				d.loss = 1
				d.restartSender()
				d.send(100)
				verdict = store.Incomplete
			}
			d.disk.low.Store(false)
			time.Sleep(time.Minute)
			d.stop()
			d.want(verdict)
		})
	}
}
