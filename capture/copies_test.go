package capture

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/backup"
	"github.com/moldtape/moldtape/store/listing"
)

// These tests show that copying between sites spoils nothing.

// ImportFile imports a capture file into the channel of a plant.
var ImportFile func(ctx context.Context, dir, file string, framing feed.Framing) error

type capturedPacket struct {
	at       moldcast.Stamp
	datagram []byte
}

// sendExtras sends the packets of the standby, and one unsequenced packet if the feed has such.
func (p *plant) sendExtras(next moldcast.Seq, encoder *feed.Encoder, host *mcasttest.Endpoint, emit func([]byte, string)) {
	second := int(time.Since(p.began).Seconds())
	message := moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte{5, 0, 2, 0, byte(second)}), 1)
	if _, isCboe := p.framing.(feed.Cboe); isCboe {
		emit([]byte{11, 0, 1, 0, 0, 0, 0, 0, 3, 0x2E, byte(second)}, "") // a Symbol Mapping with the sequence 0
	}
	for q := next - 3; q < next && second == p.standby; q++ {
		_, _ = host.WriteBatch([]mcast.Datagram{{Data: encoder.Append(nil, &moldcast.Piece{First: q, Msgs: message}), Dst: group(1)}})
	}
}

// writeTap returns a capture file with all packets between two seconds.
func (p *plant) writeTap(from, to int) string {
	var file bytes.Buffer
	w := must(capfile.NewWriter(&file, capfile.Pcap))
	for _, packet := range p.tap {
		if second := int(packet.at.Time().Sub(p.began).Seconds()); from <= second && second < to {
			must(0, w.Write(packet.at, group(0), packet.datagram))
		}
	}
	must(0, w.Flush())
	// With the sender of an export, the file would prove nothing.
	const fileHeader, recordHeader, sourceAddress = 24, 16, 26
	for rest := file.Bytes()[fileHeader:]; len(rest) > 0; rest = rest[recordHeader+binary.LittleEndian.Uint32(rest[8:]):] {
		copy(rest[recordHeader+sourceAddress:], hostAddr(1).AsSlice())
	}
	name := filepath.Join(p.t.TempDir(), "tap.pcap")
	must(0, os.WriteFile(name, file.Bytes(), 0o600))
	return name
}

// healAgain runs both sites after the day.
func (p *plant) healAgain() {
	for _, s := range p.sites {
		s.isAlone = false
		s.kills = false
		s.start()
	}
	time.Sleep(time.Minute)
	for _, s := range p.sites {
		s.end()
	}
}

func (s *site) backUpTo(target *site) {
	a := must(store.OpenWriter(s.dir, store.Options{FS: PlantFS}))
	defer a.Close()
	must(0, a.Seal(s.plant.t.Context(), nil))
	must(backup.Run(s.plant.t.Context(), a, target.dir))
}

// contents describes all that a repetition must not change.
func (o siteDay) contents() string {
	text := fmt.Sprintln(o.Verdict)
	for _, i := range o.infos {
		text += fmt.Sprintln(i.Ref(), i.Verdict, i.Messages, i.Missing, i.Unsequenced, i.Redundant, i.Doubts)
	}
	return text
}

// packets returns the time of each packet of a line, by its content. It reads either the redundant recordings or the others.
func (s *site) packets(redundant bool) map[string][]moldcast.Stamp {
	a := must(store.Open(s.dir, store.Options{}))
	defer a.Close()
	times := map[string][]moldcast.Stamp{}
	for _, info := range must(a.Load(store.Query{})).Infos() {
		if info.Redundant != redundant {
			continue
		}
		v := must(a.LoadOne(info.Ref(), store.FilesOnly))
		own := listing.OwnTimes(v)
		for block, err := range v.Scan(0).HeldBelow(s.plant.t.Context(), math.MaxUint64) {
			for _, p := range must(block, err) {
				if p.Flags&moldcast.Repaired == 0 && (own.Contains(p.First) || !redundant) {
					times[string(p.Msgs.Framed())] = append(times[string(p.Msgs.Framed())], p.Time)
				}
			}
		}
		controls := v.Controls(0)
		for m, err := controls.Next(); err != io.EOF; m, err = controls.Next() {
			if must(m, err).Kind == moldcast.Unsequenced {
				times[string(m.Datagram)] = append(times[string(m.Datagram)], m.Stamp)
			}
		}
	}
	return times
}

// addFault makes a site miss some time.
func (s *site) addFault() {
	p := s.plant
	from := venueBegins - 10 + p.rng.IntN(100)
	s.miss([2]int{from, min(from+12+p.rng.IntN(40), allRun)})
}

// miss stops a site, cuts its line, or fills its disk.
func (s *site) miss(during [2]int) {
	p := s.plant
	switch p.rng.IntN(3) {
	case 0:
		s.outages = [][2]int{during}
	case 1:
		s.cut = during
	default:
		s.full = during
	}
	p.story = append(p.story, fmt.Sprintf("site %d: cut %v, full %v", s.line, s.cut, s.full))
}

func TestCopyingAgainChangesNothingAndStoresNoMessageTwice(t *testing.T) {
	envtest.RepeatFinding(t, 18000, "40")  // An import has linked a part to its take, within a doubt.
	envtest.RepeatFinding(t, 132000, "22") // Our own line has delivered all messages of a doubt.
	envtest.RepeatFinding(t, 83000, "5")   // A wrong clock lets a take overlap the previous one.
	envtest.RepeatFinding(t, 205000, "29") // It does so with a take that has a doubt.
	envtest.RepeatFinding(t, 1000, "16")   // Only our mixed recording has the beginning of a take that the peer has joined late.
	envtest.RepeatFinding(t, 4000, "40")   // With the times of the peer, a healed take overlaps the next one in our old backup.
	envtest.RepeatFinding(t, 3000, "23")   // Both sites miss a reset, and only one of them begins a new take.
	envtest.RepeatFinding(t, 7000, "11")   // Some messages exist only within a doubt of the mixed recording.
	envtest.RepeatFinding(t, 2000, "7")    // We have two copies of a take that the peer doubts.
	envtest.RepeatFinding(t, 4000, "47")   // The receiver fills a new take from the peer's mixed recording.
	envtest.RepeatFinding(t, 40000, "56")  // It would do so again after each split.
	envtest.RepeatFinding(t, 18000, "4")   // It fills a hole with the messages of a later take.
	envtest.RepeatFinding(t, 18000, "26")  // An earlier take of the peer fits into the hole before our late join.
	envtest.RepeatFinding(t, 17000, "43")  // The peer's mixed recording has runs of two of our takes.
	envtest.RepeatFinding(t, 65000, "7")   // Only the heartbeats of the mixed recording show the last loss.
	envtest.RepeatFinding(t, 20000, "1")   // Our old backup has one take in two pieces.
	envtest.RepeatFinding(t, 20000, "14")  // A full disk refuses a whole take, and the beginning of the next one.
	envtest.RepeatFinding(t, 132000, "32") // A restart after a reset leaves a conflict at the end of the earlier take.
	envtest.RepeatFinding(t, 206000, "37") // Our lines return in the next take, with exactly the number after the last copied message.
	envtest.RepeatFinding(t, 606000, "10") // After an import has split our mix, the peer's copy of it would fill the hole of the later part.
	envtest.RepeatFinding(t, 706000, "38") // Our old backup has only the end of a take in a recording of its own.
	envtest.RepeatFinding(t, 817000, "22") // A file begins with the last heartbeats of a take that it splits off.
	envtest.RepeatFinding(t, 707000, "52") // The peer links those heartbeats to their take, and our old backup has them apart.
	envtest.RepeatFinding(t, 322000, "38") // An import adds only the end of a take.
	eachPlant(t, envtest.Size(60, 3), func(p *plant) {
		p.addChanges()
		p.isOutOfStep = true
		isAlone, isHealthy := p.rng.IntN(2) == 0, p.rng.IntN(3) == 0
		p.story = append(p.story, fmt.Sprint("alone ", isAlone))
		for _, s := range p.sites {
			s.isAlone = isAlone
			if s.line == 0 || !isHealthy {
				s.addFault()
			}
		}
		if p.sites[0].kills && p.sites[1].kills { // on a quarter of the days
			p.sites[0].ahead = time.Duration(8-16*(len(p.changes)%2)) * time.Second
			p.margin = 8
		}
		p.runAndCopyTwice(isHealthy)
	})
}

// One site has only a few messages of a take, so the times of the two sites for that take may not overlap at all.
func TestALaggingLineStoresNoMessageTwice(t *testing.T) {
	envtest.RepeatFinding(t, 15000, "17")  // The healer reloads the session while the first packets after a reset are undecided.
	envtest.RepeatFinding(t, 17000, "4")   // We stop just before the peer receives the reset that we have seen.
	envtest.RepeatFinding(t, 2000, "28")   // We split a recording before the peer has received its last messages.
	envtest.RepeatFinding(t, 6000, "9")    // Our disk refuses a whole session, which the peer has received earlier.
	envtest.RepeatFinding(t, 401000, "28") // Our old backup still has a take with the heartbeats of the next one.
	envtest.RepeatFinding(t, 401000, "22") // A split copies the earlier take last.
	eachPlant(t, envtest.Size(40, 2), func(p *plant) {
		p.changes = []int{opens + 8 + p.rng.IntN(15), opens + 35 + p.rng.IntN(15)}
		p.isOutOfStep = true
		s, slow := p.sites[0], p.sites[p.rng.IntN(2)]
		slow.lag = time.Duration(2+p.rng.IntN(6)) * time.Second
		near := p.changes[p.rng.IntN(2)] - 4 + p.rng.IntN(12)
		length := 3 + p.rng.IntN(40)
		s.miss([][2]int{{near, near + length}, {near - length, near}}[p.rng.IntN(2)])
		s.isAlone = p.rng.IntN(4) == 0
		p.sites[1].isAlone = s.isAlone
		p.story = append(p.story, fmt.Sprintf("site %d lags by %v, alone %v", slow.line, slow.lag, s.isAlone))
		p.runAndCopyTwice(true)
	})
}

// The takes change outside the hours, so only a known loss can fail the day. Our site knows of all that its full disk has refused.
func TestASplitKeepsAKnownLoss(t *testing.T) {
	envtest.RepeatFinding(t, 2000, "23")  // The next take has filled the hole that a refused take has left.
	envtest.RepeatFinding(t, 5000, "21")  // The peer has joined the take later than we.
	envtest.RepeatFinding(t, 11000, "26") // No offset of the clocks is measured yet.
	envtest.RepeatFinding(t, 12000, "8")  // A longer take begins just after the lost one.
	eachPlant(t, envtest.Size(30, 2), func(p *plant) {
		ours, peer := p.sites[0], p.sites[1]
		change := []int{venueBegins, closes}[p.rng.IntN(2)] + 5
		p.changes = []int{change, change + 5 + p.rng.IntN(5)}[p.rng.IntN(2):]
		p.isOutOfStep = true
		ours.full = [2]int{change - 12 + p.rng.IntN(14), change + 3 + p.rng.IntN(14)}
		peer.miss([2]int{change - 12 + p.rng.IntN(14), change + 3 + p.rng.IntN(14)})
		p.story = append(p.story, fmt.Sprint("full ", ours.full))
		p.run()
		o := ours.outcome()
		o.want(!o.hasDuplicates() && (slices.Equal(o.messages, p.sent) || !o.Verdict.Sound()))

		vendor := &site{plant: p, dir: p.t.TempDir()}
		must(0, ImportFile(p.t.Context(), vendor.dir, p.writeTap(0, allRun), p.framing))
		_ = ours.tryRepairFrom(vendor) // The outcome shows what has failed.
		o = ours.outcome()
		o.want(slices.Equal(o.messages, p.sent) && o.Verdict.Sound())
	})
}

// runAndCopyTwice plays the day, and then some steps of an operator twice. If one site is healthy, both must end with the whole day.
func (p *plant) runAndCopyTwice(isHealthy bool) {
	p.run()
	steps := p.drawCopies()
	play := func() {
		for _, name := range slices.Sorted(maps.Keys(steps)) {
			steps[name]()
		}
		p.healAgain() // It passes on what the last step has added to one site.
	}
	play()
	before := []siteDay{p.sites[0].outcome(), p.sites[1].outcome()}
	play()
	for i, s := range p.sites {
		o := s.outcome()
		before[i].want(o.contents() == before[i].contents())
		isTrue := o.Verdict != store.Complete || !o.lacksHours()
		isHealed := o.Verdict == store.Complete && slices.Equal(o.messages, p.sent)
		o.want(o.contents() == before[i].contents() && !o.hasDuplicates() && isTrue && (isHealed || !isHealthy))
	}
}

// drawCopies returns some steps of an operator, by names that begin with their order.
func (p *plant) drawCopies() map[string]func() {
	steps := map[string]func(){}
	for i := range 4 {
		s := p.sites[p.rng.IntN(2)]
		add := func(name string, step func()) {
			name = fmt.Sprintf("%d: site %d %s", i, s.line, name)
			p.story = append(p.story, name)
			steps[name] = step
		}
		switch p.rng.IntN(5) {
		case 0:
			add("heals", p.healAgain)
		case 1:
			add("is repaired", func() { _ = s.tryRepairFrom(p.sites[1-s.line]) })
		case 2:
			from := venueBegins - 20 + p.rng.IntN(100)
			to := from + 25 + p.rng.IntN(100)
			file := p.writeTap(from, to)
			add(fmt.Sprint("imports ", from, to), func() { _ = ImportFile(p.t.Context(), s.dir, file, p.framing) })
		default:
			copied, repaired := &site{plant: p, dir: p.t.TempDir()}, p.sites[p.rng.IntN(2)]
			s.backUpTo(copied)
			add(fmt.Sprint("has an old backup that repairs site ", repaired.line), func() {
				_ = repaired.tryRepairFrom(copied)
				s.backUpTo(copied)
			})
		}
	}
	return steps
}

// We stop after the last message of a take, so the file adds only heartbeats or an end to that take.
func TestImportedHeartbeatsDoNotLookLikeAClockStep(t *testing.T) {
	eachPlant(t, envtest.Size(12, 3), func(p *plant) {
		const change = opens + 20
		p.changes = []int{change}
		p.isOutOfStep = true
		s := p.aloneWith([2]int{change - 2 + p.rng.IntN(2), change + 3 + p.rng.IntN(20)})
		p.run()
		must(0, ImportFile(p.t.Context(), s.dir, p.writeTap(0, allRun), p.framing))
		o := s.outcome()
		o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete)
	})
}

// The capture and the file both end in a pause before the close. Only the clock of the file says otherwise.
func TestImportedHeartbeatsWithAWrongClockDoNotProveTheClose(t *testing.T) {
	eachPlant(t, 3, func(p *plant) {
		p.resumes = [2]int{closes - 20, closes - 5}
		s := p.aloneWith([2]int{closes - 18, math.MaxInt})
		p.run()
		for i := range p.tap {
			p.tap[i].at += moldcast.Stamp(10 * time.Second)
		}
		must(0, ImportFile(p.t.Context(), s.dir, p.writeTap(0, closes+5), p.framing))
		o := s.outcome()
		o.want(o.lacksHours() && o.Verdict != store.Complete)
	})
}

// The venue repeats the end of its first session all day. A whole session lies between two files with those repetitions.
func TestImportedEndsDoNotCoverTheTimeBetweenTwoFiles(t *testing.T) {
	eachPlant(t, 1, func(p *plant) {
		p.changes = []int{opens + 20}
		p.endsAt = opens + 35
		p.goesOn = true
		s := p.aloneWith([2]int{opens + 18, math.MaxInt})
		p.run()
		folder := filepath.Dir(p.writeTap(0, opens+20))
		must(0, os.Rename(p.writeTap(opens+45, allRun), filepath.Join(folder, "later.pcap")))
		must(0, ImportFile(p.t.Context(), s.dir, folder, p.framing))
		o := s.outcome()
		o.want(o.lacksHours() && o.Verdict == store.Unverified)
	})
}

// A whole session lies between two files. A script that pipes or unpacks them gives both one name.
func TestImportedFilesDoNotCoverTheTimeBetweenThem(t *testing.T) {
	eachPlant(t, envtest.Size(36, 3), func(p *plant) {
		const first, second = opens + 20, opens + 35
		p.changes = []int{first, second}
		s := p.aloneWith([2]int{first - 2 - p.rng.IntN(5), second + p.rng.IntN(6)})
		hasOneName := p.rng.IntN(3) > 0
		p.story = append(p.story, fmt.Sprint("one name ", hasOneName))
		p.run()
		name := p.writeTap(0, first)
		folder := filepath.Dir(name)
		if hasOneName {
			must(0, ImportFile(p.t.Context(), s.dir, folder, p.framing))
		} else {
			name = filepath.Join(folder, "later.pcap")
		}
		must(0, os.Rename(p.writeTap(second, allRun), name))
		must(0, ImportFile(p.t.Context(), s.dir, folder, p.framing))
		o := s.outcome()
		o.want(o.lacksHours() && !o.Verdict.Sound())
	})
}

// aloneWith returns the only site that runs.
func (p *plant) aloneWith(outage [2]int) *site {
	p.sites[1].outages = [][2]int{{0, math.MaxInt}}
	s := p.sites[0]
	s.isAlone = true
	s.outages = [][2]int{outage}
	return s
}

func TestAFullDiskAtTheBeginningOfATakeSpoilsNeitherSite(t *testing.T) {
	eachPlant(t, envtest.Size(18, 3), func(p *plant) {
		const change = opens + 30
		p.changes = []int{change}
		s := p.sites[0]
		s.full = [2]int{[]int{0, change - 15}[p.rng.IntN(2)], []int{change + 20, allRun, allRun + 81}[p.rng.IntN(3)]}
		p.story = append(p.story, fmt.Sprint("full ", s.full))
		p.run()
		if s.full[1] > allRun {
			s.repairFromArchiveOf(p.sites[1])
		}
		for _, s := range p.sites {
			o := s.outcome()
			o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete && (s.line == 0 || len(o.infos) == 2))
		}
	})
}

// Our lines are dead, so all that we hold is a copy. We make it before or after the peer sees the conflict.
func TestACopyInheritsAConflictAndCannotSettleIt(t *testing.T) {
	eachPlant(t, envtest.Size(12, 4), func(p *plant) {
		ours, peer := p.sites[0], p.sites[1]
		p.standby = venueBegins + []int{2, 40}[p.rng.IntN(2)]
		switch p.rng.IntN(3) {
		case 0:
			ours.cut = [2]int{0, math.MaxInt}
		case 1:
			ours.outages = [][2]int{{0, allRun}}
		default:
			ours.outages = [][2]int{{0, p.standby + p.rng.IntN(2)*20}}
		}
		p.run()
		peer.repairFromArchiveOf(ours)
		for _, s := range []*site{ours, peer, ours.copyByRepair()} {
			o := s.outcome()
			o.want(o.Verdict == store.Unverified && slices.Equal(o.messages, p.sent))
		}
	})
}

func TestASiteThatHasReceivedTheMessagesSettlesAConflict(t *testing.T) {
	eachPlant(t, 2, func(p *plant) {
		p.standby = opens + 20
		p.run()
		for _, s := range p.sites {
			o := s.outcome()
			o.want(o.Verdict == store.Complete)
		}
	})
}

func TestAPeerWithOtherGroupsNeedsACommonMessage(t *testing.T) {
	eachPlant(t, 2, func(p *plant) {
		ours, peer := p.sites[0], p.sites[1]
		peer.hasOwnGroup = true
		ours.cut = [2]int{0, math.MaxInt}
		playDay := func() (hasProblem bool) {
			status := make(chan Status, 1)
			time.AfterFunc(time.Until(p.began)+allRun*time.Second, func() { status <- must(ours.channel.Load().Status(p.t.Context())) })
			p.run()
			return slices.ContainsFunc((<-status).Problems, func(x health.Problem) bool { return x.Kind == health.OtherFeed })
		}
		hasProblem := playDay()
		o := ours.outcome()
		o.want(hasProblem && len(o.infos) == 0 && !o.Verdict.Sound())

		ours.repairFromArchiveOf(peer) // The user vouches for the peer, and the sites now have common messages.
		p.began = p.began.AddDate(0, 0, 5)
		p.alike = 1000 // The messages differ from those of the first day.
		hasProblem = playDay()
		o = ours.outcome()
		o.want(!hasProblem && len(o.messages) == len(p.sent))
	})
}

func TestASessionThatContinuesAfterItsEndIsFetched(t *testing.T) {
	eachPlant(t, envtest.Size(12, 4), func(p *plant) {
		p.framing = feed.MoldUDP64{}
		p.resumes = [2]int{opens + 20, opens + 26}
		s := p.sites[0]
		s.isAlone = p.rng.IntN(2) == 0
		s.outages = [][2]int{{p.resumes[1] - 1, []int{closes - 10, allRun}[p.rng.IntN(2)]}}
		p.run()
		if s.isAlone {
			s.repairFromArchiveOf(p.sites[1])
		}
		o := s.outcome()
		o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete)
	})
}

func TestASplitKeepsOurTimesAndUnsequencedPackets(t *testing.T) {
	eachPlant(t, envtest.Size(18, 4), func(p *plant) {
		const change = opens + 10
		p.framing = []feed.Framing{feed.Cboe{}, feed.MoldUDP64{}}[p.rng.IntN(2)]
		p.renames = 0
		p.changes = []int{change}
		p.alike = 30 * p.rng.IntN(2)
		s := p.sites[0]
		s.outages = [][2]int{{change - 5, change + 15 + p.rng.IntN(10)}}
		s.isAlone = p.rng.IntN(2) == 0
		p.apart = [2]int{0, closes - 15}
		p.run()
		for range 2 {
			s.repairFromArchiveOf(p.sites[1])
		}
		slices.Sort(p.sent)
		o := s.outcome()
		received, kept := s.packets(true), s.packets(false)
		o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete && len(received) > 0)
		for content, times := range received {
			same := slices.DeleteFunc(slices.Clone(kept[content]), func(at moldcast.Stamp) bool { return at != times[0] })
			if len(same) != 1 {
				p.t.Fatalf("the packet %q has the times %v, want once %v", content, kept[content], times[0])
			}
		}
	})
}

func TestOurBackupFromBeforeAConflictDoesNotSettleIt(t *testing.T) {
	eachPlant(t, 2, func(p *plant) {
		s, copied := p.sites[1], &site{plant: p, dir: p.t.TempDir()}
		s.isAlone = true
		p.run()
		s.backUpTo(copied)
		a := must(store.OpenWriter(s.dir, store.Options{FS: PlantFS}))
		w := must(a.Record(must(a.Refs(""))[0]))
		w.AddDoubt(moldcast.Doubt{Reason: moldcast.Conflict, Range: moldcast.Range{First: 297, Next: 301}})
		must(0, errors.Join(w.Close(), a.Close()))
		for i, source := range []*site{copied, p.sites[0]} {
			s.repairFromArchiveOf(source)
			o := s.outcome()
			o.want(o.Verdict == []store.Verdict{store.Unverified, store.Complete}[i])
		}
	})
}

// The source has dropped packets after its last one, which has arrived after the close.
func TestACopyInheritsALossOfUnknownSize(t *testing.T) {
	eachPlant(t, 2, func(p *plant) {
		s := p.alone()
		s.cut = [2]int{closes + 10, math.MaxInt}
		p.run()
		a := must(store.OpenWriter(s.dir, store.Options{FS: PlantFS}))
		w := must(a.Record(must(a.Refs(""))[0]))
		w.AddDoubt(moldcast.Doubt{Reason: moldcast.Dropped})
		must(0, errors.Join(w.Close(), a.Close()))
		copied := s.copyByRepair()
		s.repairFromArchiveOf(copied)
		for _, o := range []siteDay{s.outcome(), copied.outcome()} {
			o.want(!o.Verdict.Sound())
		}
	})
}

// We miss a reset, and the peer stops soon after it. So no source knows the take of the messages or heartbeats after our outage.
func TestASplitKeepsAKnownLossUntilASourceFillsIt(t *testing.T) {
	eachPlant(t, envtest.Size(12, 4), func(p *plant) {
		const change = opens + 10
		p.framing = feed.NYSE{}
		p.renames = 0
		p.goesOn = false
		p.changes = []int{change}
		ours, peer := p.sites[0], p.sites[1]
		ours.outages = [][2]int{{change - 5, []int{change + 30, venueEnds}[p.rng.IntN(2)]}}
		peer.outages = [][2]int{{change + 8, allRun}}
		p.run()
		p.healAgain()
		o := ours.outcome()
		o.want(o.Verdict == store.Incomplete && !o.hasDuplicates() && o.infos[0].Redundant)

		must(0, ImportFile(p.t.Context(), peer.dir, p.writeTap(0, allRun), p.framing))
		p.healAgain()
		for _, s := range p.sites {
			o := s.outcome()
			o.want(o.Verdict == store.Complete && slices.Equal(o.messages, p.sent))
		}
	})
}
