package simulation

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// The oracle knows what the venue has sent, what each site has received, and what the operator has done.
// It reads the archives as any user could, and takes from the program only messages and verdicts.

// The rules of the oracle. Each finding names one, and severityOf gives its kind.
const (
	completeIsTrue     = "wrong complete"
	copyIsNoBetter     = "copy is better than its source"
	bytesAreTrue       = "foreign bytes"
	nothingIsLost      = "lost message"
	nothingIsDiscarded = "discarded message"
	archiveIsUsable    = "unreadable archive"
	nothingIsReplaced  = "replaced object"
	restoreIsWhole     = "restore needs the bucket"
	recorderRuns       = "capture has ended"
	recorderListens    = "capture does not listen"
	successIsTrue      = "wrong success"
	commandsAreValid   = "command is refused"
	sitesConverge      = "sites differ"
	uploadsResume      = "bucket is behind"
	goodDaysPass       = "good day fails"
	oneCopySuffices    = "stored twice"
	writingStops       = "endless writing"
)

const (
	// syncTime is how long a site may need to make a stored message durable.
	syncTime = 2 * time.Second

	// repairTime is how long a capture may await a gap, or compare a packet with its sources before it stores that packet.
	repairTime = 15 * time.Second

	// overdueTime is how long a date may stay intact without a packet. That is three heartbeat intervals of CME.
	overdueTime = 90 * time.Second

	// After longestSilence, only a source can show that a take continues. See "What if the venue restarts or fails over?" in the manual.
	longestSilence = 12 * time.Hour
)

// knowledge is what the oracle knows about a site. The mutex of the plant guards it.
type knowledge struct {
	inArchive, inBackup, inBucket *ledger

	receipts     []*receipt
	allowedHours map[string]int // all that the operator has given, with the first day on which they may apply
	held         map[int]bool   // by day
	heldInBackup map[int]bool
	prunedBefore time.Time         // the latest limit of a prune
	isPruned     map[*message]bool // It has left the archive rightly, so a restore needs --pruned to return it.
	isOnlyStray  map[*message]bool // in the archive, at the last check
	sessions     []string          // the names that the archive has shown
	needsRepair  bool              // A restore has failed or the disk has gone back in time, so the manual recommends the command repair.
	hasBegunAnew bool              // A lost disk was not restored or has gone back in time, so the site has had two archives.

	clockError time.Duration // the largest so far
	longestLag time.Duration
	pausedAt   moment // the beginning of the latest pause
	runsSince  moment // the latest start of a capture, or the end of a later pause
	roomSince  moment // the end of the last full disk
	isDamaged  bool
	soundFrom  int // the first day that the damage cannot concern
	lostDisks  int // that are not replaced yet
	losses     int // counts the lost disks, and those that have gone back in time
	crashes    int // counts the losses of unsynced data
	commands   int // that have not ended
}

// A ledger lists the messages that an archive, a backup or a bucket must be able to read.
type ledger struct {
	name   string // of the folder, or the URL
	exists bool
	since  map[*message]moment // A message is durable syncTime later.

	// forgives is set after damage. The next check drops what is unreadable.
	forgives bool
}

// A receipt says that a packet has reached a running capture.
type receipt struct {
	*packet
	capture  *process
	arrived  moment        // at the socket
	at       moment        // when the capture has read it
	ahead    time.Duration // the error of the clock
	isStored bool          // The disk had room, and the site has lost neither its power nor that disk too early.
	isServed bool          // The request server was up for long enough afterwards, and still had the take.
}

// inPause is the time of a receipt until the pause ends.
const inPause = 1000 * time.Hour

func newKnowledge(s *site) knowledge {
	newLedger := func(name string) *ledger { return &ledger{name: name, since: map[*message]moment{}} }
	return knowledge{
		inArchive: newLedger(s.archive), inBackup: newLedger(s.backup), inBucket: newLedger(s.bucket()),
		allowedHours: map[string]int{s.hours: 0}, held: map[int]bool{}, roomSince: -time.Hour,
		isPruned: map[*message]bool{}, isOnlyStray: map[*message]bool{},
	}
}

func (l *ledger) add(m *message, now moment) {
	if earlier, isListed := l.since[m]; !isListed || now < earlier {
		l.since[m] = now
	}
}

func (s *site) hasRoom() bool {
	const noticeTime = 3 * time.Second // A capture looks at a full disk only every second.
	return s.machine.lowDisks+s.machine.noSpaces == 0 && s.plant.now() > s.roomSince+noticeTime
}

func (s *site) noteReceived(p *packet) {
	if s.isStopping {
		return
	}
	w := s.plant
	r := &receipt{packet: p, capture: s.capture, arrived: w.now(), at: w.now(), ahead: time.Duration(s.machine.ahead.Load()), isStored: s.hasRoom()}
	if s.pauses > 0 {
		r.at = inPause
	}
	s.receipts = append(s.receipts, r)
	s.expect(r)
	if w.features.has("server") {
		w.after(repairTime, func() {
			isServerUp := w.venue.serverOutages == 0 && w.venue.serverUpSince < r.at
			couldAsk := s.capture == r.capture && !s.isStopping && !r.capture.isDead.Load() && s.pauses == 0
			hadRoom := s.hasRoom() && s.roomSince < r.at
			r.isServed = isServerUp && couldAsk && hadRoom && slices.Contains(w.venue.units, p.take)
		})
	}
}

// noteUnreceived handles a packet for which the site has had no socket. No other fault may keep a capture from its lines.
func (s *site) noteUnreceived(p *packet) {
	const startTime = 5 * time.Second
	isRunning := s.capture != nil && !s.capture.isDead.Load() && !s.isStopping && s.pauses == 0
	if isRunning && s.plant.now() > s.runsSince+startTime && !s.isDamaged {
		s.plant.reportf(recorderListens, "site %s has no socket for the packet that was sent at %s", s.name, formatMoment(p.sent))
	}
}

func (s *site) expect(r *receipt) {
	for _, m := range r.messages {
		if r.isStored {
			s.inArchive.add(m, r.at+repairTime)
		}
	}
}

// notePaused stops the time that a capture has for its latest packets.
func (s *site) notePaused() {
	if s.pauses == 1 {
		s.pausedAt = s.plant.now()
	}
	for m, since := range s.inArchive.since {
		if since > s.plant.now() {
			s.inArchive.since[m] = inPause
		}
	}
}

func (s *site) noteResumed() {
	s.runsSince = s.plant.now()
	for m, since := range s.inArchive.since {
		if since == inPause {
			s.inArchive.since[m] = s.plant.now() + repairTime
		}
	}
	for _, r := range s.receipts {
		if r.at == inPause && !r.capture.isDead.Load() {
			r.at = s.plant.now()
			r.isStored = r.isStored && s.hasRoom()
			s.expect(r)
		}
	}
}

// forgetUnsynced drops the duty to keep what a site may not have synced yet.
func (s *site) forgetUnsynced() { s.forgetAfter(s.plant.now() - syncTime) }

func (s *site) forgetAfter(limit moment) {
	s.crashes++
	maps.DeleteFunc(s.inArchive.since, func(_ *message, since moment) bool { return since > limit })
	isForgotten := func(m *message) bool { return s.inArchive.since[m] == 0 }
	for _, r := range s.receipts {
		mayBeUndecided := r.at+repairTime > limit && slices.ContainsFunc(r.messages, isForgotten)
		r.isStored = r.isStored && r.at <= limit && !mayBeUndecided
	}
}

func (s *site) noteLostDisk() {
	s.forgetAfter(-1)
	s.inArchive.exists = false
	s.lostDisks++
	s.losses++
	clear(s.held)
}

// A memory is what an archive had to keep at one moment.
type memory struct {
	durableUntil moment
	since        map[*message]moment
	held         map[int]bool
	exists       bool
	losses       int
}

func (s *site) remember() memory {
	durableUntil := s.plant.now() - syncTime
	return memory{durableUntil, maps.Clone(s.inArchive.since), maps.Clone(s.held), s.inArchive.exists, s.losses}
}

func (s *site) noteRolledBack(then memory) {
	s.inArchive.since = then.since
	s.inArchive.exists = then.exists
	s.forgetAfter(then.durableUntil)
	s.held = then.held
	s.losses++
	s.hasBegunAnew = true
	s.needsRepair = true
}

func (s *site) noteDamage(file string) {
	w := s.plant
	s.soundFrom = w.days()
	if isOfOneDay := strings.HasSuffix(file, ".sst") && !w.features.has("week"); isOfOneDay {
		s.soundFrom = dayOf(w.now()) + 2 // A loss at its end may lie on the next day too.
	}
	s.forgetUnsynced()
	s.isDamaged = true
	s.inArchive.forgives = true
	for _, r := range s.receipts {
		r.isStored = false
	}
}

// allowHours notes that the operator has given some hours for a day and all later ones.
func (s *site) allowHours(hours string, day int) {
	if earlier, isAllowed := s.allowedHours[hours]; !isAllowed || day < earlier {
		s.allowedHours[hours] = day
	}
}

// firstUnopenedDay returns the first day whose hours a reload may change. The first hours of an archive apply to all days.
func (s *site) firstUnopenedDay() int {
	now := s.plant.now()
	hasRecorded := slices.ContainsFunc(s.receipts, func(r *receipt) bool { return r.isStored && r.at+syncTime < now })
	hasAlwaysHadRoom := s.roomSince < 0 && s.hasRoom()
	if !hasRecorded || !hasAlwaysHadRoom {
		return 0
	}
	today := dayOf(now)
	for hours, firstDay := range s.allowedHours {
		opensAt, _, _ := strings.Cut(hours, "-")
		if firstDay <= today && s.plant.wall().Format("15:04") < opensAt {
			return today
		}
	}
	return today + 1
}

// mayJudgeBy reports whether a day may have some hours. A site that has lost its stored hours, or the time, may take any that it was given.
func (s *site) mayJudgeBy(hours string, day int) bool {
	firstDay, isAllowed := s.allowedHours[hours]
	mayBeMistaken := s.losses > 0 || s.isDamaged || s.clockError > 0
	return isAllowed && (firstDay <= day || mayBeMistaken)
}

func (s *site) restoreSources(from string) (sources []*ledger) {
	if s.inBackup.exists && from != "bucket" {
		sources = append(sources, s.inBackup)
	}
	if s.inBucket.exists && from != "backup" {
		sources = append(sources, s.inBucket)
	}
	return sources
}

func (s *site) noteRestored(sources []*ledger) {
	for _, source := range sources {
		if source == s.inBucket && s.hasBegunAnew { // A restore continues only one archive. The bucket must still have the others.
			continue
		}
		maps.Copy(s.inArchive.since, source.since)
	}
	maps.DeleteFunc(s.inArchive.since, func(m *message, _ moment) bool { return s.isPruned[m] })
	if slices.Contains(sources, s.inBackup) {
		maps.Copy(s.held, s.heldInBackup)
	}
}

// noteBackup demands that the backup has all that was durable when the command was given.
func (s *site) noteBackup(began moment) {
	s.plant.locked(func() {
		s.inBackup.exists = true
		s.heldInBackup = maps.Clone(s.held)
		for m, since := range s.inArchive.since {
			if since+syncTime < began {
				s.inBackup.add(m, since)
			}
		}
	})
	s.checkCopy(s.inBackup, quick)
}

// noteReplaced handles an object of the bucket that has got other bytes. Only a damaged one may be replaced.
func (w *plant) noteReplaced(key string) {
	if !slices.ContainsFunc(w.sites, func(s *site) bool { return s.isDamaged }) {
		w.reportf(nothingIsReplaced, "the object %s has got other bytes", key)
	}
}

// checkRestoredBackup demands that a restore from only the backup has copied all that the backup has without the bucket.
func (s *site) checkRestoredBackup() {
	inBackup, inArchive := s.readLocal(s.backup), s.readLocal(s.archive)
	s.plant.mu.Lock()
	defer s.plant.mu.Unlock()
	var lacking []*message
	for m := range inBackup.isReadable {
		if !inArchive.isReadable[m] && !s.mayDelete(m) {
			lacking = append(lacking, m)
		}
	}
	if len(lacking) > 0 {
		s.plant.reportf(restoreIsWhole, "%s has no file with %s, although the backup has one", s.archive, describe(lacking))
	}
}

// noteCrash handles a capture that has ended by itself. Only damage allows that.
func (s *site) noteCrash(code int, output string) {
	s.forgetUnsynced()
	if !s.isDamaged {
		s.plant.reportf(recorderRuns, "the capture of site %s has ended with the code %d: %s", s.name, code, output)
	}
}

// noteExit counts the result of a command. Many faults may fail it, but its arguments must be accepted.
func (s *site) noteExit(p *process, args []string, code int, output string) {
	const exitUsage = 2
	s.plant.outcome.counts[fmt.Sprintf("command %s, exit %d", args[0], code)]++
	if code == exitUsage {
		s.plant.reportf(commandsAreValid, "site %s: moldtape %v: %s", s.name, args, output)
	}
	if args[0] == "repair" && code == 0 && s.needsAnswer(args) && !p.wasAnswered {
		s.plant.reportf(successIsTrue, "site %s: moldtape %v has succeeded, although no supplier has answered", s.name, args)
	}
}

// needsAnswer reports whether a command has only sources that are reached over the network.
// A server that is not of MoldUDP64 gets no needless request, because that would cost quota.
func (s *site) needsAnswer(args []string) bool {
	hasQuota := s.plant.venue.feed != mold && slices.Contains(args, s.requestServer())
	return slices.Contains(args, "--from") && !slices.Contains(args, s.backup) && !hasQuota
}

// mayDelete reports whether the retention or a prune was ever allowed to delete a message, if there was no hold.
func (s *site) mayDelete(m *message) bool {
	w := s.plant
	sealed := w.script.wall(m.packet.sent).Add(-s.clockError) // at the earliest, by the clock of the site
	isExpired := w.features.has("keep") && w.wall().Add(s.clockError).Sub(sealed) >= duration(w.features["keep"])
	return isExpired || sealed.Before(s.prunedBefore)
}

// A depth says how much a check reads.
type depth bool

const (
	quick    depth = false // the messages and the verdicts of the archive
	thorough depth = true  // also the backup, the bucket and a replay of each date
)

func (w *plant) checkAll(d depth) {
	for _, s := range w.sites {
		s.check(d)
	}
}

// check applies the rules that hold at every moment. Only the goroutine of the play may call it.
func (s *site) check(d depth) *content {
	if s.lostDisks > 0 {
		return nil
	}
	if d == thorough && s.inBackup.exists {
		s.checkCopy(s.inBackup, quick)
	}
	needsBucket := d == thorough || s.isDamaged // After damage, a segment that has just moved may be readable only there.
	if needsBucket && s.plant.features.has("bucket") {
		s.checkCopy(s.inBucket, quick)
	}
	return s.checkCopy(s.inArchive, d)
}

func (s *site) checkCopy(l *ledger, d depth) *content {
	w := s.plant
	var crashes int
	w.locked(func() { crashes = s.crashes })
	c := s.read(l.name, d)
	if s.isDamaged && len(c.foreign) == 0 { // Known damage is a hole until a verification has found an intact copy. The next reader must profit from that.
		c = s.read(l.name, d)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if crashes != s.crashes { // The disk that was read is no longer that of the site.
		return nil
	}
	if c.err != nil && len(l.since) > 0 && l.exists && !s.isDamaged {
		w.reportf(archiveIsUsable, "%s: %v", l.name, c.err)
	}
	for _, text := range c.foreign {
		w.reportf(bytesAreTrue, "%s: %s", l.name, text)
	}
	s.checkDurable(l, c)
	for day, reports := range c.days {
		for _, report := range reports {
			if report.Verdict.Sound() {
				s.checkComplete(l, c, day, report)
			}
		}
	}
	if l == s.inArchive {
		s.sessions = c.sessions
	}
	return c
}

func (s *site) checkDurable(l *ledger, c *content) {
	w := s.plant
	var lost []*message
	for m, since := range l.since {
		isHeld := s.held[dayOf(m.packet.sent)] && l == s.inArchive
		isOnlyInBucket := s.isDamaged && l == s.inArchive && s.inBucket.since[m] != 0 // A damaged manifest may have named that copy.
		switch {
		case c.isReadable[m], c.isStray[m], isOnlyInBucket:
		case s.mayDelete(m) && !isHeld && l != s.inBucket: // A later hold cannot keep it, even if it was only just stored.
			delete(l.since, m)
			s.isPruned[m] = s.isPruned[m] || l == s.inArchive
		case since+syncTime > w.now():
		case l.forgives:
			delete(l.since, m)
		default:
			lost = append(lost, m)
		}
	}
	l.forgives = false
	if len(lost) > 0 {
		w.reportf(nothingIsLost, "%s cannot read %s (%v)", l.name, describe(lost), c.err)
	}
	for m := range c.isReadable {
		l.add(m, w.now())
		l.exists = true
		s.isPruned[m] = s.isPruned[m] && l != s.inArchive
	}
	for m := range c.isStray { // The backup, the bucket and a restore must keep them too.
		l.add(m, w.now())
		if l == s.inArchive {
			s.isOnlyStray[m] = !c.isReadable[m]
		}
	}
}

// checkReceived demands that each received message is stored, equals a stored one, is a stray, or is counted as a loss. Unlike
// checkDurable, it includes those that a full disk has refused. But a crash may leave no trace of the latest packets.
func (s *site) checkReceived(c *content) {
	if s.crashes > 0 {
		return
	}
	var discarded []*message
	for _, r := range s.receipts {
		for _, m := range r.messages {
			isAccounted := c.isReadable[m] || c.isStray[m] || c.countsAsLost(m) || s.mayDelete(m)
			if !isAccounted && r.at != inPause {
				discarded = append(discarded, m)
			}
		}
	}
	if len(discarded) > 0 {
		s.plant.reportf(nothingIsDiscarded, "%s has no trace of %s", s.archive, describe(discarded))
	}
}

func describe(messages []*message) string {
	first := slices.MinFunc(messages, func(a, b *message) int { return int(a.packet.sent-b.packet.sent) + a.seq - b.seq })
	return fmt.Sprintf("%d messages, the first of which is %v", len(messages), first)
}

// checkComplete applies the first promise to the report on one unit. A known loss must also keep its date from being intact.
func (s *site) checkComplete(l *ledger, c *content, day int, report *verify.Day) {
	w := s.plant
	mayLackHours := s.isDamaged || !s.hasRoom() || w.now() < s.roomSince+repairTime
	if report.From.IsZero() && mayLackHours { // They are lost, or not stored yet. The day must then have the usual ones.
		begin := moment(day) * dayLength
		report.From = w.script.wall(begin + opens)
		report.To = w.script.wall(begin + closes)
	}
	const layout = "15:04"
	hours := report.From.Format(layout) + "-" + report.To.Format(layout)
	isComplete := report.Verdict == store.Complete
	if isComplete && !s.mayJudgeBy(hours, day) {
		w.reportf(completeIsTrue, "%s: %s is judged by the hours %s, which nobody has given in time", l.name, report.Date, hours)
	}
	unit := 1
	if _, number, hasUnit := strings.Cut(report.Channel, "."); hasUnit {
		_, _ = fmt.Sscan(number, &unit)
	}
	var lacking, repeated, wasted []*message
	for m, isInHours := range s.owedMessages(l, c, day, report) {
		stored := len(c.copies[m])
		replayed := 1
		if c.replayed != nil && isInHours { // A wrong clock may give the others another date.
			replayed = c.replayed[day][m]
		}
		switch {
		case m.packet.take.unit != unit:
		case !isComplete && (stored > 0 || s.mayDelete(m)):
		case stored == 0 && w.isUnprovable(s, m.packet):
		case stored == 0, replayed == 0:
			lacking = append(lacking, m)
		case replayed > 1, c.isTwiceOn(report, m):
			repeated = append(repeated, m)
		case stored == 1, w.mayBeOnTwoDates(m.packet.take):
		case c.isCompleteWithOtherCopy(report, m):
			repeated = append(repeated, m)
		default:
			wasted = append(wasted, m)
		}
	}
	if len(lacking) > 0 {
		w.reportf(completeIsTrue, "%s: %s/%s is %s, but lacks %s", l.name, report.Channel, report.Date, report.Verdict, describe(lacking))
	}
	if len(repeated) > 0 {
		w.reportf(completeIsTrue, "%s: %s/%s is complete, but repeats %s", l.name, report.Channel, report.Date, describe(repeated))
	}
	if len(wasted) > 0 {
		w.reportf(oneCopySuffices, "%s: another date repeats %s", l.name, describe(wasted))
	}
}

// isCompleteWithOtherCopy reports whether a complete date lists a recording that has m, and that report does not list.
// A second copy is mere waste only while no date passes --strict with it.
func (c *content) isCompleteWithOtherCopy(report *verify.Day, m *message) bool {
	hasOtherCopy := func(name string) bool {
		return slices.Contains(c.copies[m], name) && !slices.Contains(report.Names, name)
	}
	for _, reports := range c.days {
		for _, other := range reports {
			if other.Verdict == store.Complete && slices.ContainsFunc(other.Names, hasOtherCopy) {
				return true
			}
		}
	}
	return false
}

// mayBeOnTwoDates reports whether a site had a reason to begin a second recording of a take on a later date.
// A request server then fills that one from message 1. There are two reasons: the configuration says that a session lasts only
// for a day, or the first day has left a site only messages with which any day may begin.
func (w *plant) mayBeOnTwoDates(t *take) bool {
	const longestAlike = 100
	firstDay := dayOf(t.packets[0].sent)
	if dayOf(t.packets[len(t.packets)-1].sent) == firstDay {
		return false
	}
	isBeyondBeginning := func(r *receipt) bool {
		return r.take == t && r.isStored && dayOf(r.sent) == firstDay && r.next-1 > longestAlike
	}
	hasMore := slices.ContainsFunc(w.sites, func(s *site) bool { return slices.ContainsFunc(s.receipts, isBeyondBeginning) })
	return w.features.has("wrong_period") || !hasMore
}

// owedMessages returns what a complete date must have: the messages of its hours,
// and all others of which a running capture has had a sign. Only the former have the value true.
// An intact date owes the same, except for the unseen messages before a reset.
func (s *site) owedMessages(l *ledger, c *content, day int, report *verify.Day) map[*message]bool {
	w := s.plant
	owed := map[*message]bool{}
	if l == s.inArchive { // A copy may end before the date does.
		for watch, seen := range s.signs(day) {
			for _, m := range watch.take.messages[seen[0]-1 : seen[1]-1] {
				owed[m] = false
			}
		}
	}
	isComplete := report.Verdict == store.Complete
	margin := s.timeError(l, day)
	mayAwaitPacket := w.wall().Sub(report.To) < overdueTime+margin
	passes := worstOf(c.days[day]).Sound()
	mayBeDeleted := func(m *message) bool { // A new disk may have copied a day that its peer has pruned.
		return s.mayDelete(m) || s.losses > 0 && s.peer() != nil && s.peer().mayDelete(m)
	}
	mayBePruned := slices.ContainsFunc(w.venue.packets, func(p *packet) bool { return dayOf(p.sent) == day && slices.ContainsFunc(p.messages, mayBeDeleted) })
	mayLackProof := mayBePruned || w.hasImported // Nothing is known beyond the edges of a file.
	if !isComplete && (mayAwaitPacket || !passes || mayLackProof) {
		return owed
	}
	for _, p := range w.venue.packets {
		sent := w.script.wall(p.sent)
		isInHours := !sent.Before(report.From.Add(margin)) && sent.Before(report.To.Add(-margin))
		mayBeUnseen := !isComplete && p.take.resetOn == day+1
		for _, m := range p.messages {
			if isInHours && !mayBeUnseen {
				owed[m] = true
			}
		}
	}
	return owed
}

// A watch is one capture that receives one take.
type watch struct {
	capture *process
	take    *take
}

// signs returns the first and the next number that each watch has seen on a day.
// A sign counts once its capture has been able to store it.
func (s *site) signs(day int) map[watch][2]int {
	seen := map[watch][2]int{}
	couldStore := map[*process]bool{}
	ranUntil := s.plant.now()
	if s.pauses > 0 {
		ranUntil = s.pausedAt
	}
	for _, r := range slices.Backward(s.receipts) {
		couldStore[r.capture] = couldStore[r.capture] || r.isStored && r.at+syncTime < ranUntil
		if !couldStore[r.capture] || dayOf(r.sent) != day || r.at+repairTime > ranUntil {
			continue
		}
		key, first := watch{r.capture, r.take}, r.first()
		if earlier, isKnown := seen[key]; isKnown {
			seen[key] = [2]int{min(earlier[0], first), max(earlier[1], r.next)}
		} else {
			seen[key] = [2]int{first, r.next}
		}
	}
	return seen
}

// checkRecovery lets the plant rest, and applies the rules that hold when all faults have ended.
func (w *plant) checkRecovery() {
	const recoveryTime, quietTime = 3 * time.Minute, 70 * time.Second
	const longestAftermath = 10 * time.Minute // A seal may be due only after the seven minutes of segment_time.
	w.awaitCommands()
	w.serveCallsUntil(w.now() + recoveryTime/2)
	w.locked(w.repairAfterRestores)
	w.awaitCommands()
	w.serveCallsUntil(w.now() + recoveryTime/2)

	// One late repair causes further writes: the peer compares the archives again, and a segment is sealed.
	var writes []int
	for waited := time.Duration(0); !slices.Equal(writes, w.writes()) && waited < longestAftermath; waited += quietTime {
		writes = w.writes()
		w.serveCallsUntil(w.now() + quietTime)
	}
	for i, after := range w.writes() {
		if s := w.sites[i]; after > writes[i] && !s.isDamaged {
			w.locked(func() {
				w.reportf(writingStops, "site %s has written %d times in the last %v, at last to %s", s.name, after-writes[i], quietTime, s.machine.lastWrite)
			})
		}
	}
	contents := map[*site]*content{}
	for _, s := range w.sites {
		if c := s.check(thorough); c != nil {
			contents[s] = c
			w.locked(func() { s.checkHealed(c) })
		}
	}
	if len(contents) == 2 {
		for _, s := range w.sites {
			w.locked(func() { s.checkCopiedDays(contents[s], contents[s.peer()]) })
		}
	}
}

// checkCopiedDays demands that a day which a site has only from its peer does not pass while it fails there.
// The other rules cannot show that, because only the peer has had the sign of a loss or a restart.
func (s *site) checkCopiedDays(ours, theirs *content) {
	w := s.plant
	for day := range w.days() {
		our, their := worstOf(ours.days[day]), worstOf(theirs.days[day])
		if our.Sound() && !their.Sound() && s.hasOnlyCopied(day) && s.isJudgedLikePeer(day) {
			w.reportf(copyIsNoBetter, "%s: %s is %s, although it is %s at its only source", s.archive, dateOf(day), our, their)
		}
	}
}

// hasOnlyCopied reports whether the peer is the only source of a site for a day.
func (s *site) hasOnlyCopied(day int) bool {
	w := s.plant
	hasReceived := slices.ContainsFunc(s.receipts, func(r *receipt) bool { return dayOf(r.sent) == day })
	return !hasReceived && !w.features.has("server") && !w.hasImported
}

// isJudgedLikePeer reports whether both sites have the same hours and time, and the peer still has all that it has passed on of a day.
func (s *site) isJudgedLikePeer(day int) bool {
	peer := s.peer()
	hasSameHours := len(s.allowedHours) == 1 && len(peer.allowedHours) == 1 && s.clockError+peer.clockError == 0
	return hasSameHours && peer.losses == 0 && !peer.isDamaged && !peer.mayHavePruned(day)
}

func (s *site) mayHavePruned(day int) bool {
	return slices.ContainsFunc(s.plant.venue.packets, func(p *packet) bool {
		return dayOf(p.sent) == day && slices.ContainsFunc(p.messages, s.mayDelete)
	})
}

func (w *plant) awaitCommands() {
	for waited := time.Duration(0); w.isBusy() && waited < time.Hour; waited += time.Minute {
		w.serveCallsUntil(w.now() + time.Minute)
	}
}

// repairAfterRestores follows the advice for a restore that has failed, and for a disk that has gone back in time.
func (w *plant) repairAfterRestores() {
	for _, s := range w.sites {
		for day := 0; day < w.days() && s.needsRepair; day++ {
			s.repair(day)
		}
	}
}

func (w *plant) isBusy() (isBusy bool) {
	w.locked(func() { isBusy = slices.ContainsFunc(w.sites, func(s *site) bool { return s.commands > 0 }) })
	return isBusy
}

func (w *plant) writes() (counts []int) {
	w.locked(func() {
		for _, s := range w.sites {
			counts = append(counts, s.machine.writes)
		}
	})
	return counts
}

func (s *site) checkHealed(c *content) {
	w := s.plant
	s.checkReceived(c)
	for day := range w.days() {
		verdict := worstOf(c.days[day])
		w.outcome.counts["verdict "+string(verdict)]++
		soundFrom := s.soundFrom
		if peer := s.peer(); peer != nil && !s.hasReceivedHours(day) {
			soundFrom = max(soundFrom, peer.soundFrom)
		}
		if !w.mustPass(day) || day < soundFrom { // Damage needs the command repair.
			continue
		}
		if verdict == store.Unverified && w.hasUnprovedTime(day) {
			continue
		}
		w.outcome.counts["verdicts that had to pass"]++
		if !verdict.Sound() {
			w.reportf(goodDaysPass, "%s: %s is %s", s.archive, dateOf(day), verdict)
		}
	}
	if w.features.has("bucket") && !s.isDamaged {
		s.checkUploaded(c)
	}
	peer := s.peer()
	if peer == nil || s.isDamaged || peer.isDamaged {
		return
	}
	var lacking, repeated []*message
	for m, copies := range c.copies {
		if len(copies) > 1 && !w.mayBeOnTwoDates(m.packet.take) {
			repeated = append(repeated, m)
		}
	}
	if len(repeated) > 0 {
		w.reportf(oneCopySuffices, "site %s still repeats %s", s.name, describe(repeated))
	}
	for m := range peer.inArchive.since {
		if !c.isReadable[m] && !s.mayDelete(m) && !peer.mayDelete(m) && !peer.isOnlyStray[m] {
			lacking = append(lacking, m)
		}
	}
	if len(lacking) > 0 {
		w.reportf(sitesConverge, "site %s lacks %s, although its peer has them", s.name, describe(lacking))
	}
}

// checkUploaded demands that the bucket has all messages whose segments must have been sealed by now.
func (s *site) checkUploaded(c *content) {
	w := s.plant
	var lacking []*message
	for m := range c.isReadable {
		stored := max(m.packet.sent, s.inArchive.since[m]) // A journal with fetched messages stays open for up to an hour too.
		isSealed := w.features.has("segment_time") || dayOf(stored) < w.days()-1 && !w.features.has("week")
		if _, isUploaded := s.inBucket.since[m]; isSealed && !isUploaded && !s.mayDelete(m) {
			lacking = append(lacking, m)
		}
	}
	if len(lacking) > 0 {
		w.reportf(uploadsResume, "%s lacks %s", s.inBucket.name, describe(lacking))
	}
}

func worstOf(reports []*verify.Day) store.Verdict {
	for _, verdict := range []store.Verdict{store.Incomplete, store.Unverified, store.Intact, store.Complete} {
		if slices.ContainsFunc(reports, func(r *verify.Day) bool { return r.Verdict == verdict }) {
			return verdict
		}
	}
	return "none"
}

// mustPass reports whether one site has received a day from before its open to after its close,
// and nothing gives it a right to fail.
func (w *plant) mustPass(day int) bool {
	packets := slices.DeleteFunc(slices.Clone(w.venue.packets), func(p *packet) bool { return dayOf(p.sent) != day })
	for _, s := range w.sites {
		for hours := range s.allowedHours {
			if !w.hasTraded(packets, hours) { // No program can tell that from a wrong calendar.
				return false
			}
		}
		if s.clockError > 0 || s.mayHavePruned(day) {
			return false
		}
	}
	hasWitness := slices.ContainsFunc(w.sites, func(s *site) bool { return s.hasReceivedHours(day) })
	return hasWitness && w.isSettled(day)
}

func (w *plant) hasTraded(packets []*packet, hours string) bool {
	from, to, _ := strings.Cut(hours, "-")
	return slices.ContainsFunc(packets, func(p *packet) bool {
		clock := w.script.wall(p.sent).Format("15:04")
		return len(p.messages) > 0 && from <= clock && clock < to
	})
}

func (s *site) hasReceivedHours(day int) bool {
	begin := moment(day) * dayLength
	wasEarly := map[*process]bool{}
	for _, r := range s.receipts {
		switch {
		case !r.isStored || dayOf(r.sent) != day || r.followsEnd && r.take.endedAt > begin+closes:
		case r.at < begin+opens:
			wasEarly[r.capture] = true
		case r.sent > begin+closes && wasEarly[r.capture]:
			return true
		}
	}
	return false
}

// isSettled reports whether some source can settle each loss and doubt among the packets of a day. That needs a
// witness for each step from one packet of a unit to the next: a capture that has stored both, or that could ask
// the server. A step to another address needs two lines or sites, or the server.
func (w *plant) isSettled(day int) bool {
	seen := storedPackets{copies: map[storedPacket]int{}, since: map[*process]moment{}, arrivals: map[*packet]moment{}}
	served := map[*take]int{} // the index of the last packet up to which the server could be asked
	for _, s := range w.sites {
		for _, r := range s.receipts {
			if !r.isStored {
				continue
			}
			seen.add(r)
			if r.isServed {
				served[r.take] = max(served[r.take], r.index)
			}
		}
	}
	earlier := map[int]*packet{}        // by unit
	lastStored := map[*take]time.Time{} // at any site
	for _, p := range w.venue.packets {
		before := earlier[p.take.unit]
		earlier[p.take.unit] = p
		last, isContinued := lastStored[p.take]
		arrival, isStored := seen.arrivals[p]
		endsLongSilence := isStored && isContinued && w.script.wall(arrival).Sub(last) >= longestSilence
		if isStored {
			lastStored[p.take] = w.script.wall(arrival)
		}
		if before == nil || !concerns(day, before, p) {
			continue
		}
		pause := w.script.wall(p.sent).Sub(w.script.wall(before.sent))
		isNextDay := before.take != p.take && dayOf(before.sent) != dayOf(p.sent)
		isEvening := len(before.messages) == 0 && before.take.repeatedEnds > 0 && before.sent%dayLength > venueEnds
		isHarmless := isNextDay || isEvening && !failsOverInSilence(before, p, pause) && !endsLongSilence
		needed := map[bool]int{false: 1, true: 2}[before.sender != p.sender]
		isServed := 0 < p.index && p.index <= served[p.take]
		isWitnessed := seen.witnesses(before, p, pause) >= needed && !endsLongSilence
		if !isWitnessed && !isServed && !isHarmless || mayHideSession(before, p) {
			return false
		}
	}
	return true
}

// failsOverInSilence reports whether another address continues a running take after a silence, in which it may have restarted.
func failsOverInSilence(before, after *packet, pause time.Duration) bool {
	const shortestSilence = 3 * time.Second
	hasEnded := before.take.endedAt != 0 && before.take.endedAt <= before.sent
	return before.sender != after.sender && before.take == after.take && !hasEnded && pause > shortestSilence
}

// storedPackets says what each capture has stored.
type storedPackets struct {
	copies   map[storedPacket]int // one for each line
	since    map[*process]moment  // when its first packet was sent
	arrivals map[*packet]moment   // the first one at any site
}

// A storedPacket is one packet of the venue at one capture.
type storedPacket struct {
	capture *process
	packet  *packet
}

func (s storedPackets) add(r *receipt) {
	s.copies[storedPacket{r.capture, r.packet}]++
	s.arrivals[r.packet] = min(cmp.Or(s.arrivals[r.packet], r.arrived), r.arrived)
	s.since[r.capture] = cmp.Or(s.since[r.capture], r.sent)
}

// witnesses counts the lines of all captures that have delivered both packets of a step.
//
// A heartbeat is stored without its address. So an archive with one line shows a failover after a silence only if one capture
// has run from the message before it to the message after it. Otherwise it may have received only the heartbeats of the old site.
func (s storedPackets) witnesses(before, after *packet, pause time.Duration) (count int) {
	needsProof := failsOverInSilence(before, after, pause)
	lower, upper := messagesAround(before, after)
	for capture, since := range s.since {
		lines := min(s.copies[storedPacket{capture, before}], s.copies[storedPacket{capture, after}])
		showsFailover := since <= lower.sent && s.copies[storedPacket{capture, upper}] > 0
		if lines > 1 || showsFailover || !needsProof {
			count += lines
		}
	}
	return count
}

// mayHideSession reports whether the venue was silent for long within the hours, and has then ended. That end may
// be a repeated one, so nothing shows that the lines were not dead during another session.
func mayHideSession(before, end *packet) bool {
	const longestChange = 10 * time.Second
	return end.sent == end.take.endedAt && end.sent-before.sent > longestChange && before.sent%dayLength < closes
}

// concerns reports whether a doubt between two packets may lie on a day. It reaches from one message to the next.
func concerns(day int, before, after *packet) bool {
	lower, upper := messagesAround(before, after)
	return dayOf(lower.sent) <= day && day <= dayOf(upper.sent)
}

// messagesAround returns the nearest packets with messages on both sides of a step. A side without any keeps its own packet.
func messagesAround(before, after *packet) (lower, upper *packet) {
	lower, upper = before, after
	if before.next > 1 {
		lower = before.take.messages[before.next-2].packet
	}
	if later := after.take.messages[after.first()-1:]; len(later) > 0 {
		upper = later[0].packet
	}
	return lower, upper
}

// request sends MoldUDP64 requests to the sites, and checks each answer, until ctx is done.
func (w *plant) request(ctx context.Context) {
	const every, mostMessages = 6700 * time.Millisecond, 30
	var p *process
	w.locked(func() { p = w.client.newProcess() })
	socket := p.listen(netip.AddrPort{})
	defer socket.Close()
	for turn := 0; mcast.Sleep(ctx, every) == nil; turn++ {
		for len(socket.queue) > 0 {
			answer := <-socket.queue
			w.locked(func() { w.checkAnswer(answer.Data) })
		}
		s := w.sites[turn%len(w.sites)]
		var session string
		w.locked(func() {
			if len(s.sessions) > 0 {
				session = s.sessions[turn/2%len(s.sessions)]
			}
		})
		request := be.AppendUint16(be.AppendUint64(fmt.Appendf(nil, "%-10s", session), uint64(1+turn*37%250)), mostMessages)
		_, _ = socket.WriteBatch([]mcast.Datagram{{Data: request, Dst: s.address(requestPort)}})
	}
}

func (w *plant) checkAnswer(answer []byte) {
	w.outcome.counts["answered requests"]++
	session := string(answer[:10])
	for seq, data := range messagesOf(answer) {
		isOfSession := func(m *message) bool { return w.venue.feed != mold || m.packet.take.name() == session }
		if !slices.ContainsFunc(w.venue.find(seq, data), isOfSession) {
			w.reportf(bytesAreTrue, "a request for message %d of %s is answered with %q", seq, session, data)
		}
	}
}
