package moldcast

// DefaultFeed is the name of the MoldUDP64 framing.
const DefaultFeed = "moldudp64"

// Feed says in which packet format, or framing, the messages of a recording arrived. It is stored with the recording,
// because a replay or an export must write the same packets again.
type Feed struct {
	Name string `json:"name"`           // of the framing
	Unit uint32 `json:"unit,omitempty"` // which of the feed's sequences it is, such as a Cboe unit
	Spec string `json:"row,omitempty"`  // the layout of a framing that is not built in; see feed.NewFramingSpec

	// LineCopy marks a raw recording of one of the feed's redundant lines, which is kept beside the merged and repaired one.
	// In a raw recording, each whole datagram is one message.
	LineCopy bool `json:"line_copy,omitempty"`

	// LoopOf and LoopSpec are the Name and Spec of the venue's feed, if this is a raw recording of one of its loops.
	// A loop is a side channel that repeats snapshots or definitions; see feed.Loop.
	LoopOf   string `json:"loop_of,omitempty"`
	LoopSpec string `json:"loop_row,omitempty"`
}

// Venue returns the feed whose layouts and schemas describe the messages. That is f, unless f is a loop.
func (f Feed) Venue() Feed {
	if f.LoopOf == "" {
		return f
	}
	return Feed{Name: f.LoopOf, Spec: f.LoopSpec}
}

// WithoutLoop returns f as version 1.1 stores it. That version knows no loops, and records one like any raw feed.
func (f Feed) WithoutLoop() Feed {
	f.LoopOf = ""
	f.LoopSpec = ""
	return f
}

// Header holds the fields of a venue's packet header that cannot be derived from
// the messages. It is zero if the feed has none, or if they were not received.
type Header struct {
	Sent   Stamp  // the venue's send time
	Offset uint64 // the framed bytes of all earlier messages, if the venue counts them
	Flags  uint32 // all other fields; the framing defines the bits
}

// After returns the header for the rest of a packet whose first messages are cut off. bytes is their size, including their
// length fields. A zero header stays zero, because that means "no header".
func (h Header) After(bytes int) Header {
	if h != (Header{}) {
		h.Offset += uint64(bytes)
	}
	return h
}
