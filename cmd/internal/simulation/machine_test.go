package simulation

import (
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// A machine has a disk, a clock and processes. The mutex of the plant guards it.
type machine struct {
	plant *plant
	site  *site // nil for the machine of the client
	name  string
	addr  netip.Addr

	disk      *vfs.MemFS // It loses what was not synced when the power fails.
	locks     map[string]*lock
	processes []*process

	ahead     atomic.Int64                  // the error of the clock, in ns
	resumed   atomic.Pointer[chan struct{}] // is closed when a pause ends; nil unless the machine is paused
	lowDisks  int                           // Free space is below the reserve, but writes succeed.
	noSpaces  int                           // Writes to the archive fail.
	writes    int                           // counts the changes of the disk
	lastWrite string                        // the path
	fuse      func()                        // is called before the write with the number blowAt
	blowAt    int
}

type lock struct {
	holder   *process
	released chan struct{}
}

func (m *machine) now() time.Time { return m.plant.wall().Add(time.Duration(m.ahead.Load())) }

// A process is one command on a machine. It is the cli.System and the mcast.Host of that command.
// The mutex of the plant guards it.
type process struct {
	plant   *plant
	machine *machine
	disk    disk
	sockets []*socket
	streams map[*stream]bool
	signals map[os.Signal]chan<- os.Signal

	// A goroutine cannot be killed. So a dead process loses its disk and its sockets, and is asked to stop.
	isDead atomic.Bool
	ended  chan struct{}

	isOracle    bool // No fault concerns it.
	wasAnswered bool // It has received some bytes from another machine.
}

func (m *machine) newProcess() *process {
	p := m.newReader()
	p.isOracle = false
	m.processes = append(m.processes, p)
	return p
}

// newReader returns a process of the oracle.
func (m *machine) newReader() *process {
	p := &process{plant: m.plant, machine: m, isOracle: true, ended: make(chan struct{}), streams: map[*stream]bool{}, signals: map[os.Signal]chan<- os.Signal{}}
	p.disk = disk{errorfs.Wrap(m.disk, errorfs.InjectorFunc(p.checkAccess)), p}
	return p
}

// end frees all that the kernel frees at the end of a process.
func (p *process) end() {
	if p.isDead.Swap(true) {
		return
	}
	close(p.ended)
	m := p.machine
	m.processes = slices.DeleteFunc(slices.Clone(m.processes), func(o *process) bool { return o == p })
	for s := range p.streams {
		s.close()
	}
	for _, l := range p.plant.listeners {
		if l.process == p {
			l.close()
		}
	}
	for name, l := range m.locks {
		if l.holder == p {
			m.unlock(name, l)
		}
	}
	p.signal(syscall.SIGTERM)
}

// losePower ends all processes. Each unsynced block and name survives with a probability in percent.
func (m *machine) losePower(survival int, rng *rand.Rand) {
	m.disk = m.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: survival, RNG: rng})
	for _, p := range m.processes {
		for s := range p.streams {
			s.peer.isDeaf = s.peer.process != nil && s.peer.process.machine != m
		}
		p.end()
	}
}

func (p *process) signal(s os.Signal) {
	select {
	case p.signals[s] <- s:
	default:
	}
}

// Host implements cli.System.
func (p *process) Host() config.Host {
	state := func() store.Clock {
		if p.plant.features.has("unsynchronized") {
			return store.Clock{State: store.ClockUnknown}
		}
		return store.Clock{State: store.Synchronized, MaxError: 0.001}
	}
	return config.Host{Host: p, Name: p.machine.name, FS: p.disk, ClockState: func(*slog.Logger) func() store.Clock { return state }}
}

// Notify implements cli.System.
func (p *process) Notify(c chan<- os.Signal, signals ...os.Signal) {
	p.plant.locked(func() {
		for _, s := range signals {
			p.signals[s] = c
		}
		if p.isDead.Load() {
			p.signal(syscall.SIGTERM)
		}
	})
}

// Ignore implements cli.System.
func (p *process) Ignore(signals ...os.Signal) { p.Notify(nil, signals...) }

// Stop implements cli.System.
func (p *process) Stop(chan<- os.Signal) {}

// Exit implements cli.System. A command calls it if it gives up an orderly stop.
func (p *process) Exit(int) {
	p.plant.locked(func() {
		if !p.isDead.Load() {
			p.machine.site.forgetUnsynced()
		}
		p.end()
	})
	runtime.Goexit()
}

// Now implements mcast.Host.
func (p *process) Now() time.Time { return p.machine.now() }

// NewClock implements mcast.Host.
func (p *process) NewClock() mcast.Clock { return clock{p, p.plant.wall()} }

// A clock holds its reader while the machine is paused. That stops the receivers, which read it at each step.
type clock struct {
	process *process
	origin  time.Time
}

func (c clock) Wall() moldcast.Stamp { return moldcast.StampOf(c.process.Now()) }

func (c clock) Now() moldcast.Instant {
	if resumed := c.process.machine.resumed.Load(); resumed != nil {
		<-*resumed
	}
	return moldcast.Instant(c.process.plant.wall().Sub(c.origin)) + 1
}

// A disk is the file system as one process sees it, with its locks and Unix sockets.
type disk struct {
	vfs.FS
	process *process
}

// checkAccess precedes each call of the file system.
func (p *process) checkAccess(op errorfs.Op) error {
	m := p.machine
	isWrite := op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && op.Kind != errorfs.OpMkdirAll
	if p.isOracle {
		return nil
	}
	if isWrite {
		p.plant.mu.Lock()
		defer p.plant.mu.Unlock()
		m.writes++
		m.lastWrite = op.Path
		if m.fuse != nil && m.writes >= m.blowAt {
			m.fuse()
		}
	}
	needsSpace := slices.Contains([]errorfs.OpKind{errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpFileWriteAt, errorfs.OpFilePreallocate}, op.Kind)
	switch {
	case p.isDead.Load() && op.Kind != errorfs.OpFileClose:
		return syscall.EIO
	case needsSpace && m.noSpaces > 0 && m.site.isInArchive(op.Path):
		return &os.PathError{Op: "write", Path: op.Path, Err: syscall.ENOSPC}
	}
	return nil
}

// GetDiskUsage gives the backup a disk of its own.
func (d disk) GetDiskUsage(name string) (usage vfs.DiskUsage, _ error) {
	m := d.process.machine
	if !m.site.isInArchive(name) {
		return vfs.DiskUsage{TotalBytes: 1 << 41, AvailBytes: 1 << 41}, nil
	}
	usage.TotalBytes = 1 << 40
	m.plant.locked(func() {
		switch {
		case m.noSpaces > 0:
		case m.lowDisks > 0:
			usage.AvailBytes = 1 << 29
		default:
			usage.AvailBytes = usage.TotalBytes
		}
	})
	return usage, nil
}

func (s *site) isInArchive(name string) bool { return strings.HasPrefix(name, s.archive) }

// LockName implements the Locker of the store.
func (d disk) LockName(name string, waits bool) (release func(), _ error) {
	p := d.process
	m := p.machine
	for !p.isDead.Load() {
		ours := &lock{p, make(chan struct{})}
		var held *lock
		p.plant.locked(func() {
			if m.locks[name] == nil && !p.isDead.Load() {
				m.locks[name] = ours
			}
			held = m.locks[name]
		})
		switch {
		case held == ours:
			return func() { p.plant.locked(func() { m.unlock(name, ours) }) }, nil
		case !waits:
			return nil, nil
		case held != nil:
			<-held.released
		}
	}
	return nil, syscall.EIO
}

func (m *machine) unlock(name string, l *lock) {
	if m.locks[name] == l {
		delete(m.locks, name)
		close(l.released)
	}
}

// IsLocked implements the Locker of the store.
func (d disk) IsLocked(name string) (isLocked bool) {
	m := d.process.machine
	m.plant.locked(func() { isLocked = m.locks[name] != nil })
	return isLocked
}

// ListenAt implements remote.Sockets. An empty file stands for the socket.
func (d disk) ListenAt(name string) (net.Listener, error) {
	unlimited := d.Unwrap() // A socket needs no free block.
	if err := unlimited.MkdirAll(path.Dir(name), 0o755); err != nil {
		return nil, err
	}
	f, err := unlimited.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	f.Close()
	return d.process.plant.listen(d.process, name, netip.AddrPort{})
}

// DialAt implements remote.Sockets.
func (d disk) DialAt(name string) (net.Conn, error) { return d.process.connect(name, 0) }
