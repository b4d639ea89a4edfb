package simulation

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// A kind is one of the things that can happen to a plant.
type kind struct {
	name     string
	isShared bool     // It concerns no single site.
	lasts    bool     // It has an end.
	lingers  bool     // It stops no recording, so it may last for days before somebody ends it.
	needs    string   // a feature
	touches  string   // the features whose work it disturbs or uses, separated by spaces
	args     []string // A seed draws one of these.

	// begin is called with the mutex of the plant. If the kind lasts, it returns the function that ends it.
	begin func(s *site, arg string) (end func())
}

// copies are the features that give a message further files.
const copies = "segment_time bucket keep_local backups"

var (
	whichLines = []string{"A", "B", "AB", "AB"}
	whichDate  = []string{"today", "today", "yesterday"}
)

var kinds = []*kind{
	// The venue
	{name: "reset", isShared: true, args: []string{"confirmed", "confirmed", "unconfirmed"}, begin: resetVenue},
	{name: "failover", isShared: true, args: []string{"0s", "4s", "4s", "12s"}, begin: failOver},
	{name: "early-end", isShared: true, begin: endEarly},

	// The network
	{name: "loss", lasts: true, args: []string{"A 30", "B 30", "AB 10", "AB 40"}, begin: losePackets},
	{name: "cut", lasts: true, args: whichLines, begin: cutLines},
	{name: "lag", lasts: true, args: []string{"A 200ms", "B 200ms", "B 3s", "AB 3s"}, begin: delayLines},
	{name: "server-down", isShared: true, lasts: true, lingers: true, needs: "server", begin: stopServer},
	{name: "partition", isShared: true, lasts: true, lingers: true, begin: partition},
	{name: "bucket-down", isShared: true, lasts: true, lingers: true, needs: "bucket", touches: "segment_time keep_local", begin: stopBucket},

	// The host
	{name: "stop", lasts: true, args: []string{"TERM", "INT"}, begin: stopCapture},
	{name: "kill", lasts: true, begin: killProcesses},
	{name: "power", lasts: true, args: []string{"0 0", "0 50", "3 0", "7 50", "15 0", "30 50", "60 0"}, touches: "segment_time", begin: failPower},
	{name: "pause", lasts: true, begin: pauseCapture},
	{name: "disk-full", lasts: true, args: []string{"reserve", "reserve", "ENOSPC"}, begin: fillDisk},
	{name: "clock", lasts: true, lingers: true, args: []string{"2s", "-2s", "37s", "-37s", "1h", "-1h"}, begin: setClock},
	{name: "damage", args: []string{"flip .sst", "flip .sst", "remove .sst", "flip journal/", "flip manifest", "flip audit"}, touches: copies, begin: damageFile},
	{name: "disk-lost", lasts: true, args: []string{"all", "backup", "bucket"}, touches: copies, begin: loseDisk},
	{name: "rollback", lasts: true, touches: copies, begin: rollBack},

	// The operator
	{name: "reload", begin: reloadChannel},
	{name: "new-hours", args: allHours, begin: reloadHours},
	{name: "hours", args: allHours, begin: correctHours},
	{name: "repair", args: whichDate, begin: repairDate},
	{name: "import", args: []string{"10s", "1m", "4m", "10m"}, begin: importTap},
	{name: "hold", args: whichDate, touches: "keep segment_time", begin: holdDate},
	{name: "prune", args: []string{"0s", "1m", "12h"}, touches: copies, begin: pruneOlder},
	{name: "backup", touches: copies, begin: backUp},
	{name: "sign", begin: signEvidence},
}

func kindNamed(name string) *kind {
	for _, k := range slices.Concat(kinds, scriptedKinds) {
		if k.name == name {
			return k
		}
	}
	return nil
}

// String shows how a script names the kind.
func (k *kind) String() string {
	text := map[bool]string{true: "- ", false: "a|b "}[k.isShared] + k.name
	if k.args != nil {
		text += " " + strings.Join(slices.Compact(slices.Clone(k.args)), "|")
	}
	if k.lasts {
		text += " until TIME"
	}
	return text
}

func describeKinds() (text string) {
	for _, k := range slices.Concat(kinds, scriptedKinds) {
		text += fmt.Sprintln(k)
	}
	return text
}

// while counts a fault, so that two of them may overlap.
func while(count *int) (end func()) {
	*count++
	return func() { *count-- }
}

func duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	must(err)
	return d
}

// resetVenue begins the numbers again. If the reset is confirmed, heartbeats precede it.
func resetVenue(s *site, how string) func() {
	if v := s.plant.venue; v.isTrading() {
		v.resetAt = s.plant.now() + map[string]time.Duration{"confirmed": 2 * time.Second}[how]
	}
	return nil
}

// failOver continues from the other address after a silence.
func failOver(s *site, silence string) func() {
	v := s.plant.venue
	v.sender = 1 - v.sender
	v.silentUntil = s.plant.now() + duration(silence)
	return nil
}

func endEarly(s *site, _ string) func() {
	if v := s.plant.venue; v.isTrading() {
		v.endsEarlyOn = dayOf(s.plant.now()) + 1
	}
	return nil
}

// changeLines calls change for the named lines with 1, and at the end with -1.
func changeLines(s *site, names string, change func(l *line, sign int)) (end func()) {
	apply := func(sign int) {
		for i := range s.lines {
			if strings.Contains(names, moldcast.LineName(i)) {
				change(&s.lines[i], sign)
			}
		}
	}
	apply(1)
	return func() { apply(-1) }
}

// losePackets takes the lines and a percentage.
func losePackets(s *site, arg string) func() {
	names, text, _ := strings.Cut(arg, " ")
	percent, err := strconv.Atoi(text)
	must(err)
	return changeLines(s, names, func(l *line, sign int) { l.lossPercent += sign * percent })
}

func cutLines(s *site, names string) func() {
	return changeLines(s, names, func(l *line, sign int) { l.cuts += sign })
}

func delayLines(s *site, arg string) func() {
	names, lag, _ := strings.Cut(arg, " ")
	return changeLines(s, names, func(l *line, sign int) {
		l.lag += time.Duration(sign) * duration(lag)
		s.longestLag = max(s.longestLag, l.lag)
	})
}

func (w *plant) closeStreamsTo(addr netip.AddrPort) {
	w.eachStreamTo(func(_ *machine, to netip.AddrPort) bool { return to == addr }, func(conn *stream) { conn.peer.close() })
}

func stopServer(s *site, _ string) func() {
	w := s.plant
	w.closeStreamsTo(serverAddr)
	w.venue.serverOutages++
	return func() {
		w.venue.serverOutages--
		w.venue.serverUpSince = w.now()
	}
}

// partition makes the open connections between the sites silent for good.
func partition(s *site, _ string) func() {
	w := s.plant
	isPeer := func(from *machine, to netip.AddrPort) bool {
		m := w.machineAt(to.Addr())
		return m != nil && m != from
	}
	w.eachStreamTo(isPeer, (*stream).sever)
	return while(&w.partitions)
}

func stopBucket(s *site, _ string) func() {
	w := s.plant
	w.closeStreamsTo(bucketAddr)
	return while(&w.bucketOutages)
}

// stopCapture sends SIGTERM or SIGINT. The latter seals and uploads first, until SIGTERM follows.
func stopCapture(s *site, signal string) func() {
	const patience = 10 * time.Second
	if p := s.capture; p != nil && !s.isStopping {
		s.isStopping = true
		p.signal(map[string]os.Signal{"TERM": syscall.SIGTERM, "INT": os.Interrupt}[signal])
		s.plant.after(patience, func() { p.signal(syscall.SIGTERM) })
	}
	return while(&s.outages)
}

func killProcesses(s *site, _ string) func() {
	s.kill()
	return while(&s.outages)
}

// failPower takes a number of writes that still succeed, and the percentage of the unsynced data that survives.
// So the power fails in the middle of whatever the site does next. It fails anyway after some seconds.
func failPower(s *site, arg string) func() {
	const longestFuse = 3 * time.Second
	var writes, survival int
	_, err := fmt.Sscan(arg, &writes, &survival)
	must(err)
	m := s.machine
	hasFailed := false
	fail := func() {
		if hasFailed || s.plant.isOver {
			return
		}
		hasFailed = true
		m.fuse = nil
		s.plant.tracef("%s: the power fails", s.name)
		s.forgetUnsynced()
		m.losePower(survival, s.plant.rng)
	}
	m.fuse = fail
	m.blowAt = m.writes + writes + 1
	s.plant.after(min(moment(writes)*time.Second, longestFuse), fail)
	return while(&s.outages)
}

// pauseCapture holds the receivers, while the kernel buffers their packets.
func pauseCapture(s *site, _ string) func() {
	s.machine.resumed.CompareAndSwap(nil, new(make(chan struct{})))
	s.pauses++
	s.notePaused()
	return func() {
		s.pauses--
		if s.pauses == 0 {
			s.resume()
			s.noteResumed()
		}
	}
}

func fillDisk(s *site, how string) func() {
	s.forgetUnsynced()
	count := &s.machine.lowDisks
	if how == "ENOSPC" {
		count = &s.machine.noSpaces
	}
	*count++
	return func() {
		*count--
		s.roomSince = s.plant.now()
	}
}

func setClock(s *site, step string) func() {
	change := func(by time.Duration) {
		ahead := time.Duration(s.machine.ahead.Add(int64(by)))
		s.clockError = max(s.clockError, ahead.Abs())
	}
	change(duration(step))
	return func() { change(-duration(step)) }
}

// damageFile flips a byte of a file whose path contains a text, or removes such a file. Such a fault is rare, so a doubt or an error is an acceptable result.
func damageFile(s *site, arg string) func() {
	how, part, _ := strings.Cut(arg, " ")
	w, disk := s.plant, s.machine.disk
	names := slices.DeleteFunc(filesBelow(disk, s.archive), func(name string) bool { return !strings.Contains(name[len(s.archive):], part) })
	if len(names) == 0 || slices.ContainsFunc(w.sites, func(o *site) bool { return o.isDamaged }) {
		return nil
	}
	rng := rand.New(rand.NewPCG(uint64(w.now().Milliseconds()), 0))
	name := names[rng.IntN(len(names))]
	w.tracef("%s: %s %s", s.name, how, name)
	s.noteDamage(name)
	if how == "remove" {
		must(disk.Remove(name))
		return nil
	}
	f, err := disk.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	must(err)
	defer f.Close()
	info, err := f.Stat()
	must(err)
	b, at := []byte{0}, rng.Int64N(info.Size())
	_, err = f.ReadAt(b, at)
	must(err)
	_, err = f.WriteAt([]byte{^b[0]}, at)
	must(err)
	must(f.Sync()) // Otherwise a power failure would undo the damage.
	return nil
}

// filesBelow returns the files that are not empty, in the order of their names.
func filesBelow(disk vfs.FS, dir string) (files []string) {
	names, _ := disk.List(dir) // The archive may not exist yet.
	slices.Sort(names)
	for _, name := range names {
		name = filepath.Join(dir, name)
		info, err := disk.Stat(name)
		must(err)
		if info.IsDir() {
			files = append(files, filesBelow(disk, name)...)
		} else if info.Size() > 0 {
			files = append(files, name)
		}
	}
	return files
}

// loseDisk empties the disk of the archive. At the end, the operator restores it from the backup, the bucket or both, if they exist.
func loseDisk(s *site, from string) func() {
	s.kill()
	must(s.machine.disk.RemoveAll(s.archive))
	if parent, err := s.machine.disk.OpenDir(s.dir); err == nil {
		must(parent.Sync())
		parent.Close()
	}
	s.noteLostDisk()
	s.outages++
	return func() {
		args := []string{"restore", s.archive}
		sources := s.restoreSources(from)
		for _, source := range sources {
			args = append(args, "--from", source.name)
		}
		ready := func() {
			s.outages--
			s.lostDisks--
		}
		if len(sources) == 0 || s.lostDisks > 1 {
			s.hasBegunAnew = s.hasBegunAnew || s.lostDisks == 1
			ready()
			return
		}
		losses := s.losses
		s.command(func(code int) {
			if code == 0 && losses == s.losses && !slices.Contains(sources, s.inBucket) {
				s.checkRestoredBackup()
			}
			s.plant.locked(func() {
				if code == 0 && losses == s.losses {
					s.noteRestored(sources)
				} else {
					s.hasBegunAnew = true
					s.needsRepair = true
				}
				ready()
			})
			s.check(quick)
		}, args...)
	}
}

// rollBack takes a snapshot of the machine. At the end, the archive returns to that state, while the backup and the bucket do not.
func rollBack(s *site, _ string) func() {
	m := s.machine
	whole := vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: s.plant.rng}
	snapshot := m.disk.CrashClone(whole)
	then := s.remember()
	hadDisk := s.lostDisks == 0
	return func() {
		if isSameDisk := hadDisk && then.losses == s.losses; !isSameDisk {
			return
		}
		must(snapshot.RemoveAll(s.backup))
		_, err := vfs.Clone(m.disk, snapshot, s.backup, s.backup) // The backup is on another disk.
		must(err)
		m.disk = snapshot
		m.losePower(whole.UnsyncedDataPercent, whole.RNG)
		s.noteRolledBack(then)
	}
}

// reloadChannel changes a key that makes the node replace the channel.
func reloadChannel(s *site, _ string) func() {
	s.gapTimeout = 18*time.Second - s.gapTimeout
	s.reload()
	return nil
}

func reloadHours(s *site, hours string) func() {
	s.hours = hours
	s.allowHours(hours, s.firstUnopenedDay())
	s.reload()
	return nil
}

func (s *site) reload() {
	s.writeConfig()
	if s.capture != nil {
		s.capture.signal(syscall.SIGHUP)
	}
}

// operate runs a command, unless the site has no disk, and checks the site afterwards.
func (s *site) operate(succeeded func(), args ...string) func() {
	if s.lostDisks > 0 {
		return nil
	}
	losses := s.losses
	s.command(func(code int) {
		s.check(quick)
		if code == 0 && succeeded != nil && losses == s.losses {
			succeeded()
		}
	}, args...)
	return nil
}

func (s *site) dayNamed(name string) int {
	return max(dayOf(s.plant.now())-map[string]int{"yesterday": 1}[name], 0)
}

func correctHours(s *site, hours string) func() {
	s.allowHours(hours, 0) // The first hours of an archive apply to all days.
	return s.operate(nil, "hours", dateOf(s.dayNamed("today")), "--hours", "Mon-Sun "+hours+" UTC", "--reason", "test")
}

func repairDate(s *site, name string) func() { return s.repair(s.dayNamed(name)) }

// repair names all sources that the site has. A venue allows its login only once, so it names no such server.
func (s *site) repair(day int) func() {
	w := s.plant
	args := []string{"repair", dateOf(day)}
	if peer := s.peer(); peer != nil {
		args = append(args, "--from", fmt.Sprint("tcp://", peer.address(recoveryPort)))
	}
	if s.inBackup.exists {
		args = append(args, "--from", s.backup)
	}
	if s.inBucket.exists {
		args = append(args, "--from", s.bucket())
	}
	if w.features.has("server") && serverOptions[w.venue.feed].login == "" {
		args = append(args, "--from", s.requestServer())
	}
	return s.operate(nil, args...)
}

// importTap imports what a tap at the venue has seen for some time.
func importTap(s *site, length string) func() {
	w := s.plant
	packets := slices.DeleteFunc(slices.Clone(w.venue.packets), func(p *packet) bool { return p.sent < w.now()-duration(length) })
	if len(packets) == 0 {
		return nil
	}
	return s.operate(nil, "import", s.writeTap(fmt.Sprintf("tap-%d.pcap", w.now()), packets, 0))
}

// writeTap returns the path of a new capture file, whose clock is ahead by some time.
func (s *site) writeTap(name string, packets []*packet, ahead time.Duration) string {
	const fileHeader, recordHeader, sourceAddress = 24, 16, 26
	w := s.plant
	var file bytes.Buffer
	writer, err := capfile.NewWriter(&file, capfile.Pcap)
	must(err)
	for _, p := range packets {
		must(writer.Write(moldcast.StampOf(w.script.wall(p.sent).Add(ahead)), groups[0], p.datagram))
	}
	must(writer.Flush())
	// With the sender of an export, the file would prove nothing.
	records := file.Bytes()[fileHeader:]
	for _, p := range packets {
		copy(records[recordHeader+sourceAddress:], senders[p.sender].Addr().AsSlice())
		records = records[recordHeader+le.Uint32(records[8:]):]
	}
	path := filepath.Join(s.dir, name)
	must(os.WriteFile(path, file.Bytes(), 0o600))
	w.hasImported = true
	return path
}

func holdDate(s *site, name string) func() {
	day := s.dayNamed(name)
	succeeded := func() { s.plant.locked(func() { s.held[day] = true }) }
	return s.operate(succeeded, "hold", dateOf(day), "--reason", "test")
}

func pruneOlder(s *site, age string) func() {
	before := s.plant.wall().Add(-duration(age)).Truncate(time.Second)
	if before.After(s.prunedBefore) {
		s.prunedBefore = before
	}
	return s.operate(nil, "prune", "--before", before.Format(time.RFC3339), "--yes") // A slow clock takes that time for the future.
}

func backUp(s *site, _ string) func() {
	began := s.plant.now()
	return s.operate(func() { s.noteBackup(began) }, "backup", s.backup)
}

func signEvidence(s *site, _ string) func() { return s.operate(nil, "evidence", "sign") }
