package moldcast

import (
	"slices"
	"time"
)

// A TimeSource names the device that takes the arrival times of packets. The empty name means FromHost.
type TimeSource string

// The sources of times. Package dissect has the layouts of the switches' timestamps.
const (
	FromHost     TimeSource = "host"     // the kernel, or the records of a capture file
	FromNIC      TimeSource = "nic"      // the network card
	FromMetamako TimeSource = "metamako" // a trailer of Metamako or Arista 7130
	FromHPT      TimeSource = "hpt"      // a trailer of Exablaze or Cisco
	FromArista   TimeSource = "arista"   // a header of Arista 7280
)

// IsSwitch reports whether s writes its times into the frames.
func (s TimeSource) IsSwitch() bool {
	return slices.Contains([]TimeSource{FromMetamako, FromHPT, FromArista}, s)
}

// Timestamps says which device takes the arrival times of packets. A network card or a switch is more exact than the host,
// but its clock may count in TAI, be wrong, or never have been set. Times therefore checks each of its times against the
// host's. The zero value selects the host.
type Timestamps struct {
	Source TimeSource
	Offset time.Duration // is added to each time of the source; -37 s converts TAI to UTC since 2017
}

// IsHost reports whether the host takes the times.
func (t Timestamps) IsHost() bool { return t.Source == "" || t.Source == FromHost }

// MaxSkew is the most by which the time of a card or a switch may differ from the host's, and still be the time by which a
// packet is found and replayed. Beyond that, the host's time is used, and the device's is kept only as the arrival time.
const MaxSkew = 10 * time.Minute

// NotableSkew is the difference from the host's time that is worth a warning. It catches a clock on TAI, which is 37 s
// ahead of UTC.
const NotableSkew = 30 * time.Second

// IsSet reports whether s is from a clock that was set. Other clocks count from 1970, or stand there.
func (s Stamp) IsSet() bool { return s >= year1980 }

const year1980 Stamp = 315532800e9

// Times returns the two stored times of a packet: at, by which it is replayed, and arrival, which is what the device has
// reported, unless its clock was never set. exact is the time of the device, or 0 if the packet has none. isExact is false if
// at is the host's time.
func (t Timestamps) Times(host, exact Stamp) (at, arrival Stamp, isExact bool) {
	if exact == 0 {
		return host, host, false
	}
	exact += Stamp(t.Offset)
	switch {
	case time.Duration(exact-host).Abs() <= MaxSkew:
		return exact, exact, true
	case exact.IsSet():
		return host, exact, false
	}
	return host, host, false
}
