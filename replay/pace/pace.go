// Package pace computes when each packet of a replay is due. It owns no clock.
//
//	due = anchor + (position of the packet - position at the anchor) / speed
//
// The anchor is the real time at which the pace was last set.
// The position is recorded time without the periods that MaxIdle removes. It never
// decreases, so a packet with an earlier time is due at once. Only a start,
// pause, seek or change of speed moves the anchor. Each due time is computed from
// it with 128-bit integers, so it is exact to 1 ns even after hours.
package pace

import (
	"cmp"
	"math"
	"math/bits"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Stamp is recorded time, and Instant is real time.
type (
	Stamp   = moldcast.Stamp
	Instant = moldcast.Instant
)

// Limits of the speed (resolution 1e-9) and of a rate (resolution 1e-6).
const (
	MinSpeed = 0.001
	MaxSpeed = 1000
	MinRate  = 0.001
	MaxRate  = 1e12
)

// Config selects the pacing: Max, or else Rate if it is not 0, or else Speed. The caller checks the limits.
type Config struct {
	Speed   float64 // MinSpeed..MaxSpeed; 2 is twice as fast as recorded; 0 is 1
	Rate    float64 // of Unit a second, regardless of the recorded times
	Unit    Unit
	Max     bool          // everything is due at once
	MaxIdle time.Duration // longest pause of the replay, in real time; 0 keeps all pauses
}

// A Unit is what a rate counts.
type Unit uint8

// The units.
const (
	Messages Unit = iota // A packet without numbered messages counts as one.
	Packets
	Bits // of the Ethernet frames, without their checksums and the gaps between them, as tcpreplay counts
)

func (u Unit) String() string { return [...]string{"messages", "packets", "bits"}[u] }

// Count returns what a datagram with so many messages and bytes counts.
func (u Unit) Count(messages, bytes int) int {
	const headers = 14 + 20 + 8 // of Ethernet, IPv4 and UDP
	return [...]int{Messages: max(1, messages), Packets: 1, Bits: 8 * (headers + bytes)}[u]
}

// EnsureDefaults fills in the fields that are zero.
func (c *Config) EnsureDefaults() { c.Speed = cmp.Or(c.Speed, 1) }

// A ratio is the pace: the position advances by num in den ns of real time.
type ratio struct{ num, den uint64 }

// real converts a position to ns of real time, rounded down.
func (r ratio) real(pos uint64) uint64 { return mulDiv(pos, r.den, r.num) }

// position converts ns of real time to a position, rounded down.
func (r ratio) position(d uint64) uint64 { return mulDiv(d, r.num, r.den) }

// mulDiv returns a*b/c, rounded down. It saturates on overflow.
func mulDiv(a, b, c uint64) uint64 {
	hi, lo := bits.Mul64(a, b)
	if hi >= c { // The quotient needs more than 64 bits.
		return math.MaxUint64
	}
	q, _ := bits.Div64(hi, lo, c)
	return q
}

// Schedule computes the due times of one replay. Its position starts at 0, and
// counts recorded ns, or Config.Unit with Config.Rate. It is not safe for concurrent
// use.
type Schedule struct {
	cfg   Config
	scale ratio // converts between the position and real time

	running bool
	anchor  Instant // the real time at which the position is base
	base    uint64  // position that is due at anchor

	placed bool   // first and high are set
	first  Stamp  // the recorded time of position 0
	high   Stamp  // the highest recorded time of the packets sent
	cut    uint64 // recorded ns that MaxIdle has removed so far
	sent   uint64 // in Config.Unit
}

// New returns a stopped Schedule.
func New(c Config) *Schedule {
	c.EnsureDefaults()
	s := &Schedule{cfg: c}
	s.rescale()
	return s
}

func (s *Schedule) rescale() {
	if s.cfg.Rate != 0 {
		// Rate units take 1e9 ns. Both are multiplied by 1e6, to keep the fraction of Rate.
		s.scale = ratio{num: uint64(math.Round(s.cfg.Rate * 1e6)), den: 1e15}
		return
	}
	s.scale = ratio{num: uint64(math.Round(s.cfg.Speed * 1e9)), den: 1e9}
}

// Running reports whether the clock runs.
func (s *Schedule) Running() bool { return s.running }

// Start continues a stopped clock at now. A late packet stays equally late.
func (s *Schedule) Start(now Instant) {
	if s.running {
		return
	}
	s.running = true
	s.anchor = now
}

// Pause stops the clock. Nothing is due until Start.
func (s *Schedule) Pause(now Instant) {
	s.base = s.at(now)
	s.running = false
}

// at returns the position at now, or at the anchor if that is later.
func (s *Schedule) at(now Instant) uint64 {
	if !s.running || now <= s.anchor {
		return s.base
	}
	p := s.base + s.scale.position(uint64(now-s.anchor))
	if p < s.base { // The sum has overflowed.
		return math.MaxUint64
	}
	return p
}

// Speed returns the current speed, or the rate with Config.Rate.
func (s *Schedule) Speed() float64 {
	if s.cfg.Rate != 0 {
		return s.cfg.Rate
	}
	return s.cfg.Speed
}

// Scale multiplies the speed or the rate; see Set.
func (s *Schedule) Scale(now Instant, by float64) { s.Set(now, s.Speed()*by) }

// Set changes the speed or the rate from now on, within its limits. It does nothing
// with Config.Max.
func (s *Schedule) Set(now Instant, speed float64) {
	if s.cfg.Max {
		return
	}
	s.base = s.at(now)
	s.anchor = max(s.anchor, now)
	if s.cfg.Rate != 0 {
		s.cfg.Rate = min(max(speed, MinRate), MaxRate)
	} else {
		s.cfg.Speed = min(max(speed, MinSpeed), MaxSpeed)
	}
	s.rescale()
}

// Seek makes the recorded time t due at now. A stopped clock stays stopped.
func (s *Schedule) Seek(now Instant, t Stamp) {
	s.placeAt(t)
	s.cut = 0
	s.sent = 0
	s.base = 0
	s.anchor = now
}

// placeAt makes t the recorded time at which the schedule begins.
func (s *Schedule) placeAt(t Stamp) {
	s.placed = true
	s.first = t
	s.high = t
}

// Rewind is Seek to the next packet, whatever its time is.
func (s *Schedule) Rewind(now Instant) {
	s.Seek(now, 0)
	s.placed = false
}

// place returns the position that the next packet has if its recorded time is t, and how much idle time MaxIdle removes
// before it.
func (s *Schedule) place(t Stamp) (pos, cut uint64) {
	if !s.placed || s.cfg.Rate != 0 {
		return s.sent, 0 // With Rate, the position counts what was sent. Before the first packet, it is 0 either way.
	}
	// quiet is the recorded pause before the packet. An unsigned difference cannot overflow.
	quiet := uint64(0)
	if t > s.high {
		quiet = uint64(t) - uint64(s.high)
	}
	if s.cfg.MaxIdle > 0 {
		if most := s.scale.position(uint64(s.cfg.MaxIdle)); quiet > most {
			cut = quiet - most
		}
	}
	return s.sentPosition() + quiet - cut, cut
}

// sentPosition returns the position of the latest packet that was sent, in recorded ns.
func (s *Schedule) sentPosition() uint64 { return uint64(s.high) - uint64(s.first) - s.cut }

// Due returns when the next packet, whose recorded time is t, must be sent. It returns Never if the clock is stopped.
func (s *Schedule) Due(t Stamp) Instant {
	if !s.running {
		return moldcast.Never
	}
	if s.cfg.Max {
		return s.anchor
	}
	pos, _ := s.place(t)
	if pos < s.base {
		// The packet was already late when the anchor moved.
		return s.anchor - Instant(min(s.scale.real(s.base-pos), math.MaxInt64))
	}
	d := s.scale.real(pos - s.base)
	if d >= uint64(moldcast.Never)-uint64(max(s.anchor, 0)) {
		return moldcast.Never - 1 // The sum would overflow, and Never itself means a stopped clock.
	}
	return s.anchor + Instant(d)
}

// Sent records that the next packet, with recorded time t, was sent. count is the result of Unit.Count.
func (s *Schedule) Sent(t Stamp, count int) {
	s.sent += uint64(count)
	if !s.placed {
		s.placeAt(t)
		return
	}
	_, cut := s.place(t)
	s.cut += cut
	s.high = max(s.high, t)
}

// Step moves a stopped clock to the next packet, whose recorded time is t.
func (s *Schedule) Step(t Stamp) {
	pos, _ := s.place(t)
	s.base = max(s.base, pos)
}

// Position returns the recorded time at now, or 0 before the first packet. With Max
// or Rate, it is the highest time sent.
func (s *Schedule) Position(now Instant) Stamp {
	if !s.placed {
		return 0
	}
	if s.cfg.Max || s.cfg.Rate != 0 {
		return s.high
	}
	pos := s.at(now)
	sent := s.sentPosition()
	if pos < sent {
		return s.high
	}
	d := min(pos-sent, uint64(math.MaxInt64)-uint64(max(s.high, 0))) // The limit keeps the sum from overflowing.
	return s.high + Stamp(d)
}
