package feed

import "github.com/moldtape/moldtape/moldcast"

// FramingSpecs lists the venues that need no code, because a line of text can say where their packet header has its fields.
// A field is OFFSET:WIDTH in bytes, and FIELD=VALUE is a condition. So sequence=0:8 is a number in the first 8 bytes, and
// end=10:1=2 says that a packet ends the session if its byte 10 is 2. [NewFramingSpec] explains all keys.
//
// Some of these accept the datagrams of other venues, so an import needs more evidence before it chooses one.
// The values of quiet (the longest pause of an idle feed) for Eurex, LSE and Euronext are assumptions.
var FramingSpecs = []Framing{
	// MIAX MACH 1.2e. Each message has its own number. A sender may restart under the same session number.
	MustFramingSpec("miax-mach", "order=little header=0 sequence=0:8 length=8:2 session=11:1 "+
		"heartbeat=10:1=0,2 heartbeat_has=last start=10:1=1 end=10:1=2"),

	// ICE iMpact 1.1.33, as the Open Markets Initiative describes it.
	MustFramingSpec("ice-impact", "order=big header=16 session=0:2 sequence=2:4 count=6:2 time=8:8 time_unit=1ms length=1:2+3"),

	// Eurex T7 Enhanced Order Book Interface 6.0. Its heartbeats are messages.
	MustFramingSpec("eurex-eobi", "order=little header=32 sequence=8:4 time=24:8 length=0:2 numbers=packets heartbeat_has=own quiet=1m"),

	// OPRA Pillar Output 6.2. Its messages have no length. The control messages are N, C, K and J of category H.
	MustFramingSpec("opra", "order=big header=21 size=1:2 sequence=6:4 count=10:1 heartbeat=22:2=0x484e heartbeat_has=last "+
		"start=22:2=0x4843 reset=22:2=0x484b end=22:2=0x484a quiet=10s"),

	// B3 Binary UMDF 1.8. The session is its sequence version, and the heartbeat is the template Sequence.
	// The header of a heartbeat has no number, but its field NextSeqNo has the next one.
	MustFramingSpec("b3-umdf", "order=little header=16 unit=0:1 session=2:2 sequence=4:4 time=8:8 length=0:2 numbers=packets heartbeat=22:2=2 heartbeat_has=none next=28:4"),

	// Coinbase Derivatives, "UDP message structure" at docs.cdp.coinbase.com. Its numbers never begin again.
	MustFramingSpec("coinbase", "order=little header=24 time=0:8 sequence=8:8 unit=16:2 count=19:1 length=0:2 quiet=5s").lasting(moldcast.LastsName),

	// LSEG Group Ticker Plant, and MITCH 11.9. The unit is the market data group.
	MustFramingSpec("lse-gtp", "order=little header=8 size=0:2 count=2:1 unit=3:1 sequence=4:4 length=0:2 quiet=2s"),
	MustFramingSpec("lse-mitch", "order=little header=8 size=0:2 count=2:1 unit=3:1 sequence=4:4 length=0:1 quiet=2s"),

	// HKEX OMD-C 1.45, sections 3.3 and 3.4. The number of a Sequence Reset (type 100) must be ignored.
	MustFramingSpec("hkex-omd", "order=little header=16 size=0:2 count=2:1 sequence=4:4 time=8:8 length=0:2 heartbeat_has=last start=18:2=100 quiet=2s"),

	// Euronext Optiq Market Data Gateway. Its messages may be compressed, and its heartbeats are messages.
	MustFramingSpec("euronext-optiq", "order=little header=16 time=0:8 sequence=8:4 unit=14:2 numbers=packets heartbeat_has=own quiet=2s"),
}

// MustFramingSpec is NewFramingSpec for a constant text. It panics after an error.
func MustFramingSpec(name, text string) *FramingSpec {
	r, err := NewFramingSpec(name, text)
	if err != nil {
		panic(name + ": " + err.Error())
	}
	return r
}

// lasting sets how long the venue keeps one numbering, if that is not a day.
func (r *FramingSpec) lasting(lasts moldcast.Lasts) *FramingSpec {
	r.properties.Lasts = lasts
	return r
}
