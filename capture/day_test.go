package capture

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// A day is a venue and a node in virtual time. The test plays the venue packet by packet.
// In between it may stop or kill the node, fill its disk, and damage its files.
type day struct {
	t    *testing.T
	rng  *rand.Rand
	net  *mcasttest.Network
	disk *dayDisk
	tune func(*Config)

	lines     []dayLine
	hosts     [2]*mcasttest.Endpoint
	host      int    // that sends now
	oldSite   []byte // The other host repeats this each second, unless it is nil.
	oldSiteAt time.Time
	loss      float64 // of each line
	hasServer bool
	oldest    moldcast.Seq // the first message that the server holds; set it while the node is down

	mu      sync.Mutex // The request server reads senders.
	senders []sent     // each restart adds one

	node   *dayNode // nil while it is down
	isTorn bool     // a journal may end with records that were never synced
}

// dayLine is the way from the venue to a group.
type dayLine struct {
	lag   time.Duration
	isCut bool
}

// sent is what the sender has sent between two restarts.
type sent struct {
	next  moldcast.Seq
	ended bool
}

// dayNode is one process that captures.
type dayNode struct {
	archive *store.Archive
	channel *Channel
	ports   []*dayPort
	cancel  context.CancelFunc
	done    chan Status
}

// dayPort is a socket whose kernel can drop datagrams.
type dayPort struct {
	*mcasttest.Endpoint
	dropped atomic.Uint64
}

func (p *dayPort) Counters() mcast.Counters {
	c := p.Endpoint.Counters()
	c.KernelDropped += p.dropped.Load()
	return c
}

// dayDisk is a file system that can crash.
type dayDisk struct {
	vfs.FS
	mem  *vfs.MemFS
	full atomic.Bool // no file can be created or grow
	low  atomic.Bool // the free space is below the reserve
}

func (d *dayDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if d.full.Load() || d.low.Load() {
		return vfs.DiskUsage{TotalBytes: 1 << 40}, nil
	}
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: 1 << 40}, nil
}

func newDayDisk(mem *vfs.MemFS) *dayDisk {
	d := &dayDisk{mem: mem}
	d.FS = errorfs.Wrap(mem, errorfs.InjectorFunc(d.inject))
	return d
}

func (d *dayDisk) inject(op errorfs.Op) error {
	const slotBytes = 256 << 10 // A journal begins with two headers that are overwritten in place.
	isSlot := op.Kind == errorfs.OpFileWriteAt && strings.Contains(op.Path, "journal") && op.Offset < slotBytes
	needsRoom := []errorfs.OpKind{errorfs.OpCreate, errorfs.OpMkdirAll, errorfs.OpFileWrite, errorfs.OpFileWriteAt}
	if d.full.Load() && !isSlot && slices.Contains(needsRoom, op.Kind) {
		return syscall.ENOSPC
	}
	return nil
}

// crash returns the disk after a crash that keeps so many percent of what was not synced.
func (d *dayDisk) crash(percent int, rng *rand.Rand) *dayDisk {
	after := newDayDisk(d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}))
	after.full.Store(d.full.Load())
	return after
}

func (d *dayDisk) options() store.Options {
	return store.Options{FS: d, QueueBytes: 1 << 20, BlockSize: 4 << 10, Log: silent}
}

// files lists the files below a directory.
func (d *dayDisk) files(dir string) (files []string) {
	for _, name := range slices.Sorted(slices.Values(must(d.mem.List(dir)))) {
		path := d.PathJoin(dir, name)
		if must(d.mem.Stat(path)).IsDir() {
			files = append(files, d.files(path)...)
		} else {
			files = append(files, path)
		}
	}
	return files
}

const dayArchive = "/archive"

var (
	dayServer = netip.MustParseAddrPort("10.9.0.1:26401")
	silent    = slog.New(slog.DiscardHandler)
)

// runDay runs fn with a venue that has not sent anything yet, and a node that is down.
func runDay(t *testing.T, seed uint64, lines int, fn func(*day)) {
	synctest.Test(t, func(t *testing.T) {
		d := &day{t: t, rng: envtest.Rand(seed, 32), disk: newDayDisk(vfs.NewCrashableMem()), senders: []sent{{next: 1}}}
		d.net = mcasttest.NewNetwork(mcasttest.Config{Latency: linkDelay})
		d.lines = make([]dayLine, lines)
		for i := range d.hosts {
			d.hosts[i] = must(d.net.Listen(mcast.ListenConfig{Addr: netip.AddrPortFrom(hostAddr(i+1), 5000)}))
		}
		server := must(d.net.Listen(mcast.ListenConfig{Addr: dayServer}))
		defer server.Close()
		go d.serve(server)
		defer d.stop()
		fn(d)
	})
}

// dayPacket returns messages that name their sender.
func dayPacket(sender int, first, next moldcast.Seq) []byte {
	b := moldcast.AppendHeader(nil, sess, first, uint16(next-first))
	for q := first; q < next; q++ {
		b = moldcast.AppendMessage(b, dayMessage(sender, q))
	}
	return b
}

func dayMessage(sender int, q moldcast.Seq) []byte {
	return fmt.Appendf(nil, "message %d of sender %d", q, sender)
}

// serve answers requests with the messages of the sender that runs now.
func (d *day) serve(e *mcasttest.Endpoint) {
	ds := make([]mcast.Datagram, mcast.BatchSize)
	for {
		n, err := e.ReadBatch(ds)
		if err != nil {
			return
		}
		for _, request := range ds[:n] {
			r := must(moldcast.ParseRequest(request.Data))
			sender, now := d.sender()
			if next := min(r.Range().Next, now.next, r.First+mostAnswer); r.First < next && r.First >= d.oldest {
				_, _ = e.WriteBatch([]mcast.Datagram{{Data: dayPacket(sender, r.First, next), Dst: request.Src}})
			}
		}
	}
}

func (d *day) sender() (int, sent) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.senders) - 1, d.senders[len(d.senders)-1]
}

func (d *day) setSent(s sent) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.senders[len(d.senders)-1] = s
}

// offer sends a datagram on each line that does not lose it.
func (d *day) offer(b []byte) {
	d.offerFrom(d.host, b)
	if d.oldSite != nil && time.Since(d.oldSiteAt) >= time.Second {
		d.oldSiteAt = time.Now()
		d.offerFrom(1-d.host, d.oldSite)
	}
	time.Sleep(time.Millisecond)
}

func (d *day) offerFrom(host int, b []byte) {
	for i, line := range d.lines {
		send := func() { must(d.hosts[host].WriteBatch([]mcast.Datagram{{Data: b, Dst: group(i)}})) }
		switch {
		case d.rng.Float64() < d.loss, line.isCut:
		case line.lag > 0:
			time.AfterFunc(line.lag, send)
		default:
			send()
		}
	}
}

// mostSenders is the number of messages in a packet. Each sender ends its packets at other
// numbers, because a restart that hits the next number exactly is a documented limit.
const mostSenders = 4

// send sends packets, one per millisecond.
func (d *day) send(packets int) {
	for range packets {
		sender, s := d.sender()
		next := s.next + mostSenders
		if s.next == 1 {
			next += moldcast.Seq(sender)
		}
		d.setSent(sent{next: next})
		d.offer(dayPacket(sender, s.next, next))
	}
}

// idle sends a heartbeat each second, or the End of Session once it has been sent.
func (d *day) idle(seconds int) {
	for range seconds {
		time.Sleep(time.Second)
		_, s := d.sender()
		count := uint16(0)
		if s.ended {
			count = moldcast.EndCount
		}
		d.offer(control(s.next, count))
	}
}

// end ends the session, and repeats that for some seconds.
func (d *day) end() {
	_, s := d.sender()
	d.setSent(sent{next: s.next, ended: true})
	d.offer(control(s.next, moldcast.EndCount))
	d.idle(15)
}

// restartSender makes the venue begin at 1 again, with the same session name.
func (d *day) restartSender() {
	time.Sleep(2 * time.Second)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.senders = append(d.senders, sent{next: 1})
}

// start starts the node, unless it runs or the disk prevents that.
func (d *day) start() {
	if d.node != nil {
		return
	}
	archive, err := store.OpenWriter(dayArchive, d.disk.options())
	if err != nil && d.disk.full.Load() {
		return
	}
	n := &dayNode{archive: must(archive, err), done: make(chan Status, 1)}
	cfg := Config{Channel: "test", Receiver: receiver.Config{Log: silent, Arbiter: arbiter.Config{Gap: gap.Config{Seed: d.rng.Uint64()}}}}
	if d.hasServer {
		cfg.Receiver.Arbiter.From = 1
		cfg.Receiver.Servers = []receiver.Server{{Addr: mcast.At(dayServer)}}
		cfg.Receiver.Requests = must(d.net.Listen(mcast.ListenConfig{}))
	}
	inbox := mcast.NewInbox()
	for i := range d.lines {
		cfg.Lines = append(cfg.Lines, Line{Addr: group(i)})
		n.ports = append(n.ports, &dayPort{Endpoint: must(d.net.Listen(mcast.ListenConfig{Addr: group(i)}))})
		inbox.Attach(n.ports[i], i)
	}
	if d.tune != nil {
		d.tune(&cfg)
	}
	n.channel = must(New(cfg, inbox))
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	go func() {
		status, _ := n.channel.Run(ctx, n.archive) // A full disk is an error, and the verdict must show it.
		n.done <- status
	}()
	d.node = n
	synctest.Wait()
}

// stop ends the node as SIGTERM does.
func (d *day) stop() (last Status) {
	if n := d.node; n != nil {
		d.node = nil
		n.cancel()
		last = <-n.done
		_ = n.archive.Close() // The same holds for this error.
	}
	return last
}

// kill ends the node at once. With less than 100 percent it is a power failure.
func (d *day) kill(percent int) {
	synctest.Wait()
	after := d.disk.crash(percent, d.rng)
	d.stop()
	d.disk = after
	d.isTorn = true
}

// seal does what the next capture does in the background.
func (d *day) seal() {
	a := must(store.OpenWriter(dayArchive, d.disk.options()))
	defer a.Close()
	if err := a.Seal(d.t.Context(), nil); err != nil {
		d.t.Fatal(err)
	}
	d.isTorn = false
}

// damage flips a bit of a random file, cuts it, or deletes it.
func (d *day) damage() {
	files := d.disk.files(dayArchive)
	name := files[d.rng.IntN(len(files))]
	f := must(d.disk.mem.Open(name))
	data := must(io.ReadAll(f))
	f.Close()
	switch kind := d.rng.IntN(5); {
	case kind < 2 || len(data) == 0:
		d.t.Logf("%s is deleted", name)
		must(0, d.disk.mem.Remove(name))
		return
	case kind == 2:
		data = data[:d.rng.IntN(len(data))]
		d.t.Logf("%s is cut at %d", name, len(data))
	default:
		at := len(data) - 1 - d.rng.IntN(min(len(data), 20_000)) // Most of a short journal is never written.
		data[at] ^= 1 << d.rng.IntN(8)
		d.t.Logf("%s is changed at %d", name, at)
	}
	f = must(d.disk.mem.Create(name, ""))
	must(f.Write(data))
	f.Close()
}

// repair repairs each recording from a backup. The verdict must show what has failed.
func (d *day) repair(backup *dayDisk) {
	ours, err := store.Open(dayArchive, d.disk.options())
	if err != nil {
		return
	}
	defer ours.Close()
	loaded, _ := ours.Load(store.Query{})
	infos := loaded.Infos()
	for _, info := range infos {
		job := repair.Job{By: "test", Log: silent, Hurry: d.t.Context()}
		job.Progress = func(string) (func(store.Progress), func()) { return nil, func() {} }
		job.Upload = func(context.Context, *store.Archive) error { return nil }
		job.Open = func(string) (*store.Archive, error) { return store.Open(dayArchive, backup.options()) }
		if job.Select(ours, info.Ref()) != nil || job.AddArchive(d.t.Context(), "/backup") != nil {
			continue
		}
		if a, err := store.OpenWriter(dayArchive, d.disk.options()); err == nil {
			_, _ = job.Run(d.t.Context(), a)
		}
		job.Close()
	}
}

// verify returns the report of a new process, after it has checked that the report is true.
// An archive that cannot be opened is incomplete.
func (d *day) verify() verify.Report {
	d.t.Helper()
	a, err := store.Open(dayArchive, d.disk.options())
	if err != nil {
		return verify.Report{Verdict: store.Incomplete}
	}
	defer a.Close()
	report := must(verify.Run(d.t.Context(), a, nil, nil))
	for _, r := range report.Recordings {
		if r.Verdict.Sound() && r.Feed == moldcast.DefaultFeed {
			d.wantOneSender(r.View(), r.Verdict)
		}
	}
	if !d.disk.full.Load() {
		d.wantSameVerdicts(report)
	}
	return report
}

// wantOneSender checks that a recording has consecutive messages of one sender. A complete
// one must have all of them.
func (d *day) wantOneSender(v *store.View, verdict store.Verdict) {
	d.t.Helper()
	msgs := (&testArchive{t: d.t}).messages(v)
	stored := v.Info()
	for sender, s := range d.senders {
		want := moldcast.Range{First: stored.FirstSeq, Next: stored.HeadSeq}
		if verdict == store.Complete {
			want = moldcast.Range{First: 1, Next: s.next}
		}
		isEqual := uint64(len(msgs)) == want.Len() && (s.ended || verdict != store.Complete)
		for q := want.First; isEqual && q < want.Next; q++ {
			isEqual = msgs[q] == string(dayMessage(sender, q))
		}
		if isEqual {
			return
		}
	}
	d.t.Errorf("%v is %s with %d messages from %q to %q, but the senders have sent %+v",
		v.Ref(), verdict, len(msgs), msgs[stored.FirstSeq], msgs[stored.HeadSeq-1], d.senders)
}

// wantSameVerdicts checks that a command which reads no message agrees with a verification.
func (d *day) wantSameVerdicts(report verify.Report) {
	d.t.Helper()
	a := must(store.Open(dayArchive, d.disk.options()))
	defer a.Close()
	listed := map[store.Ref]store.Verdict{}
	for _, info := range must(a.Load(store.Query{})).Infos() {
		listed[info.Ref()] = info.Verdict
	}
	for _, r := range report.Recordings {
		if listed[r.Ref()] != r.Verdict {
			d.t.Errorf("%v is listed as %q, but it is %s: %+v", r.Ref(), listed[r.Ref()], r.Verdict, r.Faults)
		}
	}
}

// want checks the verdict of the archive.
func (d *day) want(verdict store.Verdict) verify.Report {
	d.t.Helper()
	report := d.verify()
	if report.Verdict != verdict {
		d.t.Errorf("the verdict is %s, want %s: %+v", report.Verdict, verdict, report)
	}
	return report
}
