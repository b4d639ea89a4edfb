package capture

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// The times of a plant count in seconds from the start of virtual time, which is a midnight.
const (
	plantDate  = "2000-01-01"
	plantHours = "Mon-Sun 00:01-00:02 UTC"

	venueBegins, opens, closes, venueEnds, allRun = 40, 60, 120, 140, 160
)

// A plant is a venue and two sites that repair each other, in virtual time. Its tests expect an exact verdict, status
// or list of recordings. The search for a wrong verdict under random faults is in cmd/internal/simulation.
type plant struct {
	t       *testing.T
	rng     *rand.Rand
	began   time.Time
	net     *mcasttest.Network
	framing feed.Framing
	sites   [2]*site
	apart   [2]int // the sites cannot reach each other
	story   []string

	changes       []int // of the session, or resets
	renames       int   // 1 if each change gives the session another name, and else 0
	idle          int   // seconds of heartbeats with which each later take begins
	alike         int   // the first messages, which are the same in all takes
	endsAt        int
	failover      int  // the venue is silent for 4 s, and continues from another address
	isUnconfirmed bool // no heartbeat or end precedes a change
	isOutOfStep   bool // no take can continue another one with exactly the next number, which no packet would show
	goesOn        bool // the venue repeats its last heartbeat or end, and the end of its first session

	night [2]int // the venue sends only heartbeats

	resumes [2]int // the venue sends its end, and then continues the same session
	standby int    // in this second, site 1 receives the last three numbers once more, with other bytes

	tap     []capturedPacket // all that the venue has sent
	sent    []string
	inHours map[string]bool
	margin  int // inHours leaves out so many seconds after the open and before the close
}

type site struct {
	plant   *plant
	line    int
	dir     string
	outages [][2]int
	kills   bool
	isAlone bool            // it has no peer
	cut     [2]int          // its line delivers nothing
	full    [2]int          // its disk has no room
	lag     time.Duration   // of its line
	ahead   time.Duration   // of its clock
	setBack setBack         // of its clock, during the day
	loses   map[string]bool // messages
	change  func(*Config)   // edits the configuration at each start, unless it is nil
	server  atomic.Pointer[pipes]
	stop    func()
	channel atomic.Pointer[Channel]

	protect func(*retransmit.StreamConfig) // edits the configuration of its server, unless it is nil

	hasOwnGroup bool // Otherwise the lines of both sites report the same address.
}

// A siteDisk reports no free space during site.full.
type siteDisk struct {
	vfs.FS
	site *site
}

func (d siteDisk) Unwrap() vfs.FS { return d.FS }

func (d siteDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	now := int(time.Since(d.site.plant.began).Seconds())
	if d.site.full[0] <= now && now < d.site.full[1] {
		return vfs.DiskUsage{TotalBytes: 1 << 40}, nil
	}
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: 1 << 40}, nil
}

func runPlant(t *testing.T, seed uint64, play func(*plant)) {
	synctest.Test(t, func(t *testing.T) {
		p := &plant{t: t, rng: envtest.Rand(seed, 81), began: time.Now(), endsAt: venueEnds, inHours: map[string]bool{}}
		p.net = mcasttest.NewNetwork(mcasttest.Config{Latency: linkDelay})
		p.framing = []feed.Framing{feed.MoldUDP64{}, feed.NYSE{}, feed.MoldUDP64{}}[seed%3]
		p.renames = []int{1, 0, 0}[seed%3]
		p.goesOn = p.rng.IntN(2) == 0
		for i := range p.sites {
			p.sites[i] = &site{plant: p, line: i, dir: t.TempDir(), kills: p.rng.IntN(2) == 0}
		}
		play(p)
		time.Sleep(time.Minute) // The connections linger.
	})
}

func (p *plant) until(second int) {
	time.Sleep(time.Until(p.began.Add(time.Duration(second) * time.Second)))
}

func (p *plant) precedesChange(second int) bool {
	return slices.Contains(p.changes, second+1) || slices.Contains(p.changes, second+2)
}

// run plays the day. At its end both sites run for some time.
func (p *plant) run() {
	const over = allRun + 80
	var all sync.WaitGroup
	all.Go(func() { p.send(over) })
	for _, s := range p.sites {
		p.story = append(p.story, fmt.Sprint("down ", s.outages, ", killed ", s.kills))
		all.Go(func() {
			up := venueBegins - 5
			for _, o := range append(s.outages, [2]int{over}) {
				if up < o[0] {
					p.until(up)
					time.Sleep(time.Duration(1+s.line) * 30 * time.Millisecond)
					s.start()
					p.until(o[0])
					s.end()
				}
				up = o[1]
			}
		})
	}
	all.Wait()
}

// send is the venue. It sends faster after a change, so a new take soon passes the old one.
func (p *plant) send(over int) {
	hosts := []*mcasttest.Endpoint{must(p.net.Listen(mcast.ListenConfig{Addr: netip.AddrPortFrom(hostAddr(1), 1)})), must(p.net.Listen(mcast.ListenConfig{Addr: netip.AddrPortFrom(hostAddr(2), 1)}))}
	defer hosts[0].Close()
	defer hosts[1].Close()
	host := hosts[0]
	emit := func(datagram []byte, name string) {
		p.tap = append(p.tap, capturedPacket{moldcast.StampOf(time.Now()), datagram})
		for _, s := range p.sites {
			now, from := int(time.Since(p.began).Seconds()), host
			if !s.loses[name] && (now < s.cut[0] || now >= s.cut[1]) {
				time.AfterFunc(s.lag, func() { _, _ = from.WriteBatch([]mcast.Datagram{{Data: datagram, Dst: group(s.line)}}) })
			}
			time.Sleep(time.Millisecond)
		}
	}
	var encoder *feed.Encoder
	var oldEnd []byte
	take, next := 0, moldcast.Seq(1)
	last := func() []byte {
		if end := encoder.AppendControl(nil, moldcast.ControlPacket{Kind: moldcast.End, Next: next}); end != nil {
			return end
		}
		return encoder.AppendHeartbeat(nil, next, moldcast.Header{})
	}
	for second := venueBegins; second < over; second++ {
		p.until(second)
		time.Sleep(100 * time.Millisecond)
		if slices.Contains(p.changes, second) {
			if take == 0 && p.goesOn && !p.isUnconfirmed && p.renames == 1 {
				oldEnd = last()
			}
			take, next = take+1, 1
		}
		encoder = must(feed.NewEncoder(p.framing.Properties().Feed(0), sessionOf(take*p.renames)))
		if oldEnd != nil {
			emit(oldEnd, "")
		}
		switch {
		case second > p.endsAt+2 && (!p.goesOn || p.endsAt < venueEnds):
		case second >= p.failover && second < p.failover+4:
			host = hosts[1]
		case second >= p.endsAt, second >= p.resumes[0] && second < p.resumes[1], p.precedesChange(second) && !p.isUnconfirmed:
			emit(last(), "")
		case take > 0 && second < p.changes[take-1]+p.idle, second >= p.night[0] && second < p.night[1]:
			emit(encoder.AppendHeartbeat(nil, next, moldcast.Header{}), "")
		default:
			p.sendExtras(next, encoder, host, emit)
			count := 3 + 6*take
			if next == 1 && p.isOutOfStep {
				count += take
			}
			for range count {
				name := fmt.Sprintf("%d/%05d", take, next)
				if int(next) <= p.alike {
					name = fmt.Sprintf("*/%05d", next)
				}
				kind := uint16(min(next, 2)) // NYSE's type 1 is a reset.
				message := append(binary.LittleEndian.AppendUint16([]byte{byte(4 + len(name)), 0}, kind), name...)
				p.sent = append(p.sent, name)
				p.inHours[name] = second >= opens+p.margin && second < closes-p.margin
				emit(encoder.Append(nil, &moldcast.Piece{First: next, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, message), 1)}), name)
				next++
				time.Sleep(30 * time.Millisecond)
			}
		}
	}
}

// group is the address that the site knows. The network uses one for each site, so that each line has its own faults.
func (s *site) group() netip.AddrPort {
	if s.hasOwnGroup {
		return group(s.line)
	}
	return group(0)
}

func (s *site) start() {
	p := s.plant
	log := slog.New(slog.DiscardHandler)
	a := must(store.OpenWriter(s.dir, store.Options{FS: siteDisk{PlantFS, s}, Clock: func() time.Time { return time.Now().Add(s.clockAhead()) }, HostClock: func() store.Clock { return store.Clock{} }}))
	cfg := Config{Channel: "test", Lines: []Line{{Addr: s.group()}}, JoinsWithPeers: true, Receiver: receiver.Config{Framing: p.framing, Log: log}}
	if err := cfg.Calendar.Week.UnmarshalText([]byte(plantHours)); err != nil {
		p.t.Error(err)
	}
	if !s.isAlone {
		cfg.Receiver.Arbiter.From = 1
		cfg.Receiver.Peers = receiver.Peers{Addrs: []string{"peer:1"}, Dial: p.sites[1-s.line].dial}
	}
	if s.change != nil {
		s.change(&cfg)
	}
	inbox := mcast.NewInbox()
	cfg.Receiver.Clock = siteClock{mcast.NewClock(), s}
	inbox.Attach(skewedLine{must(p.net.Listen(mcast.ListenConfig{Addr: group(s.line)})), s}, 0)
	c := must(New(cfg, inbox))
	s.channel.Store(c)
	ctx, cancel := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	dial := func(string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go remote.ServeConn(ctx, theirs, &repairConn{ctx: ctx, channel: c, archive: a, awaitTurn: func() {}})
		return ours, nil
	}
	s.serve(ctx, a)
	tasks.Go(func() { Channels{c}.Heal(ctx, a, dial, "test") })
	tasks.Go(func() {
		if err := runAlone(ctx, c, a); err != nil {
			p.t.Error(err)
		}
	})
	s.stop = func() {
		cancel()
		tasks.Wait()
		a.Close()
	}
}

// serve offers a recovery stream until ctx is done.
func (s *site) serve(ctx context.Context, a *store.Archive) {
	log := slog.New(slog.DiscardHandler)
	listener := &pipes{make(chan net.Conn), make(chan struct{}), new(sync.Once)}
	catalog := retransmit.NewCatalog(a, nil, log)
	catalog.Captured = func() []string { return []string{"test"} }
	cfg := retransmit.StreamConfig{Listener: listener, Recordings: catalog, Log: log}
	if s.protect != nil {
		s.protect(&cfg)
	}
	server := retransmit.NewStream(cfg)
	if err := a.Resident().Update(); err != nil {
		s.plant.t.Error(err)
	}
	go server.Run(ctx)
	s.server.Store(listener)
}

// end stops or kills the node. After a kill, the site continues with the files of that moment.
func (s *site) end() {
	if s.kills {
		time.Sleep(time.Duration(7 + s.line)) // Nothing else happens at such an instant.
		survivor := s.plant.t.TempDir()
		if err := os.CopyFS(survivor, os.DirFS(s.dir)); err != nil {
			s.plant.t.Error(err)
		}
		s.dir = survivor
	}
	s.server.Store(nil)
	s.stop()
}

func (s *site) dial(ctx context.Context, _ string) (net.Conn, error) {
	time.Sleep(time.Millisecond)
	l := s.server.Load()
	now := int(time.Since(s.plant.began).Seconds())
	if l == nil || now >= s.plant.apart[0] && now < s.plant.apart[1] {
		return nil, syscall.ECONNREFUSED
	}
	ours, theirs := net.Pipe()
	select {
	case l.conns <- fromLoopback{theirs}:
		return ours, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	}
}

// pipes is a listener in memory.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   *sync.Once
}

type fromLoopback struct{ net.Conn }

func (fromLoopback) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
func (*pipes) Addr() net.Addr             { return fromLoopback{}.RemoteAddr() }

func (l *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipes) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// A siteDay is the day of one site.
type siteDay struct {
	verify.Report
	site     *site
	messages []string // of the recordings that count, sorted
	infos    []store.Info
}

func (s *site) outcome() siteDay {
	a := must(store.Open(s.dir, store.Options{}))
	defer a.Close()
	ctx := s.plant.t.Context()
	o := siteDay{site: s, Report: must(verify.Judge(ctx, a, verify.Request{Names: []string{plantDate}, Now: time.Now().UTC(), NeedsProof: true}))}
	o.infos = must(a.Load(store.Query{})).Infos()
	for _, info := range o.infos {
		for block, err := range must(a.LoadOne(info.Ref(), store.FilesOnly)).Scan(0).HeldBelow(ctx, math.MaxUint64) {
			for _, p := range must(block, err) {
				for p.Msgs.Len() > 0 && !info.IsVoid() {
					o.messages = append(o.messages, string(p.Msgs.Next()[4:]))
				}
			}
		}
	}
	slices.Sort(o.messages)
	return o
}

func (o siteDay) lacksHours() bool {
	p := o.site.plant
	return slices.ContainsFunc(p.sent, func(name string) bool {
		_, has := slices.BinarySearch(o.messages, name)
		return p.inHours[name] && !has
	})
}

func (o siteDay) want(ok bool) {
	p := o.site.plant
	p.t.Helper()
	if ok {
		return
	}
	lines := slices.Clone(p.story)
	for _, i := range o.infos {
		lines = append(lines, fmt.Sprintf("%v %s %+v, redundant %v, doubts %v %s", i.Ref(), i.Verdict, i.Extent, i.Redundant, i.Doubts, i.Fault))
	}
	for _, r := range o.Recordings {
		lines = append(lines, fmt.Sprintf("%v in the hours: %s, start %v, end %v", r.Ref(), r.Verdict, r.PeriodOrZero().HasStart, r.PeriodOrZero().HasEnd))
	}
	for _, d := range o.Days {
		lines = append(lines, fmt.Sprintf("not proved: %v", d.Blind))
	}
	p.t.Errorf("site %d is %s with %d of %d messages; changes %v, unconfirmed %v, goes on %v\n%s",
		o.site.line, o.Verdict, len(o.messages), len(p.sent), p.changes, p.isUnconfirmed, p.goesOn, strings.Join(lines, "\n"))
}

func (p *plant) addChanges() {
	for _, earliest := range []int{opens + 8, opens + 35} {
		if p.rng.IntN(3) > 0 {
			p.changes = append(p.changes, earliest+p.rng.IntN(15))
		}
	}
}

func eachPlant(t *testing.T, days int, play func(*plant)) {
	t.Parallel()
	for seed := range uint64(days) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			runPlant(t, seed, play)
		})
	}
}

func TestSitesThatTakeTurnsBothEndWithTheWholeDay(t *testing.T) {
	envtest.RepeatFinding(t, 4397629118484, "26") // A site is killed while the first packets after a reset are undecided.
	eachPlant(t, envtest.Size(60, 4), func(p *plant) {
		p.addChanges()
		p.isUnconfirmed = p.changes != nil && p.rng.IntN(5) == 0
		const together = 8 // seconds, which have common messages
		for from := p.rng.IntN(2) * (venueBegins + p.rng.IntN(80)); from < venueEnds; from += together + p.rng.IntN(30) {
			s := p.sites[p.rng.IntN(2)]
			to := min(max(from, venueBegins)+2+p.rng.IntN([]int{30, 60, 200}[p.rng.IntN(3)]), allRun)
			s.outages = append(s.outages, [2]int{from, to})
			from = to
		}
		p.run()
		verdict := map[bool]store.Verdict{false: store.Complete, true: store.Intact}[p.isUnconfirmed]
		for _, s := range p.sites {
			o := s.outcome()
			o.want(slices.Equal(o.messages, p.sent) && o.Verdict == verdict)
		}
	})
}

// The peer shows which packets were undecided only if its line has delivered the reset.
func TestAKillRightAfterAResetIsNoLossIfThePeerHasSeenThatReset(t *testing.T) {
	eachPlant(t, envtest.Size(12, 3), func(p *plant) {
		const change = opens + 20
		ours, peer := p.sites[0], p.sites[1]
		p.changes = []int{change}
		p.isUnconfirmed = true
		ours.kills = true
		ours.outages = [][2]int{{change + 1, change + 2 + p.rng.IntN(20)}}
		isPeerBlind := p.rng.IntN(3) == 0
		if isPeerBlind {
			peer.cut = [2]int{change - 1, change + 3}
		}
		p.run()
		o := ours.outcome()
		if isPeerBlind {
			o.want(slices.Equal(o.messages, p.sent) || !o.Verdict.Sound())
		} else {
			o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Intact)
		}
	})
}

func TestNoTakeIsStoredTwice(t *testing.T) {
	eachPlant(t, envtest.Size(24, 3), func(p *plant) {
		const change = opens + 20
		p.changes = []int{change}
		p.idle = 8
		if s := p.sites[1]; p.rng.IntN(2) == 0 {
			s.lag = 4 * time.Second
		} else {
			s.outages = [][2]int{{change + 5, change + 10 + p.rng.IntN(5)}}
		}
		p.run()
		for _, s := range p.sites {
			o := s.outcome()
			o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete)
			o.want(p.sites[1].lag == 0 || len(o.infos) == 2) // A lag makes no recording redundant.
		}
	})
}

// The first session repeats its end all day, and neither site receives the second one.
func TestSiteWithACutLineProvesNothing(t *testing.T) {
	eachPlant(t, 1, func(p *plant) {
		p.changes = []int{opens + 20}
		p.endsAt = opens + 40
		p.goesOn = true
		p.sites[0].cut = [2]int{opens + 20, math.MaxInt}
		p.sites[1].outages = [][2]int{{opens + 20, opens + 50}}
		p.run()
		for _, s := range p.sites {
			o := s.outcome()
			o.want(o.lacksHours() && o.Verdict == store.Unverified)
		}
	})
}

func TestLateSitesFetchWhatEitherHolds(t *testing.T) {
	eachPlant(t, 2, func(p *plant) {
		p.sites[0].outages = [][2]int{{0, venueBegins + 5}}
		p.sites[0].loses = map[string]bool{"0/00020": true}
		p.sites[1].outages = [][2]int{{0, opens + 20}}
		p.run()
		for _, s := range p.sites {
			o := s.outcome()
			o.want(o.Verdict == store.Incomplete && o.Days[0].LostOutside == 1 && len(o.infos) == 1 && o.infos[0].NeverRecorded == 15 && o.infos[0].Missing == 1)
		}
	})
}

func TestTwoSitesSettleAFailoverThatBothHaveSeen(t *testing.T) {
	eachPlant(t, envtest.Size(8, 2), func(p *plant) {
		p.failover = opens + 20
		verdict := store.Complete
		if p.goesOn {
			p.sites[1].outages = [][2]int{{p.failover + 1, p.failover + 3}}
			verdict = store.Unverified
		}
		p.run()
		for _, s := range p.sites {
			o := s.outcome()
			o.want(o.Verdict == verdict)
		}
	})
}

func TestResentEndMessageEndsTheSession(t *testing.T) {
	virtual(t, false, func(c *Config) { c.Receiver.Framing = feed.IEX{} }, func(l *late) {
		encoder := must(feed.NewEncoder(moldcast.Feed{Name: feed.IEXName, Unit: 1}, must(moldcast.ParseSession("7"))))
		event := func(q moldcast.Seq, kind string) moldcast.Piece {
			return moldcast.Piece{First: q, Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte("S"+kind+"12345678")), 1)}
		}
		l.offer(encoder.Append(nil, new(event(1, "O"))))
		l.offer(encoder.AppendHeartbeat(nil, 3, moldcast.Header{}))
		l.c.receiver.Do(context.Background(), func() {
			for take := range l.c.receiver.Arbiter.Takes {
				take.StoreRepair(event(2, "C"), gap.Live)
			}
		})
		time.Sleep(2 * time.Second)
		l.want("ended")
	})
}

func TestStopOrCutWithinTheIdenticalBeginningOfTwoTakesHeals(t *testing.T) {
	eachPlant(t, envtest.Size(40, 4), func(p *plant) {
		const change = opens + 30
		p.changes = []int{change}
		p.alike = 100 // 33 seconds of the first take, and 11 of the second
		blind := [2]int{venueBegins + 3 + p.rng.IntN(30), change + 1 + p.rng.IntN(20)}
		if p.rng.IntN(3) == 0 {
			p.sites[0].outages = [][2]int{blind}
		} else {
			p.sites[0].cut = blind
			p.apart = [2]int{blind[0], blind[1] + []int{-blind[1], 0, 0, 30}[p.rng.IntN(4)]}
		}
		p.story = append(p.story, fmt.Sprint("cut ", p.sites[0].cut, ", apart ", p.apart))
		p.run()
		slices.Sort(p.sent)
		for _, s := range p.sites {
			o := s.outcome()
			o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete)
		}
	})
}

// The change moves through one pause of the healer, so that the healthy
// site looks at its peer while the mixed recording there still equals both takes.
func TestARecordingThatFitsTwoTakesSpoilsNoHealthySite(t *testing.T) {
	eachPlant(t, envtest.Size(16, 2), func(p *plant) {
		change := opens + 20 + p.rng.IntN(30)
		p.changes = []int{change}
		p.alike = 100
		blind := [2]int{venueBegins + 3 + p.rng.IntN(7), change + 3}
		if p.rng.IntN(2) == 0 {
			p.sites[0].outages = [][2]int{blind}
		} else {
			p.sites[0].cut = blind
			p.apart = blind
		}
		p.story = append(p.story, fmt.Sprint("cut ", p.sites[0].cut))
		p.run()
		slices.Sort(p.sent)
		for _, s := range p.sites {
			o := s.outcome()
			o.want(slices.Equal(o.messages, p.sent) && o.Verdict == store.Complete)
		}
	})
}
