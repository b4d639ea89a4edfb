package moldcast

// DefaultFeed is the name of the MoldUDP64 framing.
const DefaultFeed = "moldudp64"

// Feed says from which packets the messages of a recording came. Package feed
// needs it to write these packets again.
type Feed struct {
	Name string `json:"name"`           // of the framing
	Unit uint32 `json:"unit,omitempty"` // see feed.Packet
	Spec string `json:"row,omitempty"`  // describes a framing that has no code; see feed.NewFramingSpec

	// LineCopy marks a raw recording of one line, beside the repaired recording.
	LineCopy bool `json:"line_copy,omitempty"`
}

// Header holds the fields of a venue's packet header that cannot be derived from
// the messages. It is zero if the feed has none, or if they were not received.
type Header struct {
	Sent   Stamp  // the venue's send time
	Offset uint64 // the framed bytes of all earlier messages, if the venue counts them
	Flags  uint32 // all other fields; the framing defines the bits
}

// After returns the header for the rest of a packet, which follows so many framed bytes.
func (h Header) After(bytes int) Header {
	if h != (Header{}) {
		h.Offset += uint64(bytes)
	}
	return h
}
