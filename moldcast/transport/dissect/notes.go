package dissect

import (
	"cmp"
	"fmt"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A Decoder skips the frames that hold no UDP, and the reader of a file corrects odd times. This file counts those frames by their
// reason, so that an import can tell the user in a few lines what it has left out or changed. The record is the entry of a frame in the
// capture file, and has the time of the capturing host. A switch may have written its own time into the frame.

// The kinds of a Note.
const (
	TimeCarried       = "time_carried"        // The fraction of a second was 1 s or more.
	TimeInNanoseconds = "time_in_nanoseconds" // The file has nanoseconds, but its header says microseconds. It counts one frame for each file.
	TimeInterpolated  = "time_interpolated"   // The frame had no usable time. Despite the name, it just gets its predecessor's.
	TimeMissing       = "time_missing"        // Neither the frame nor an earlier one has a usable time.
	NotDecoded        = "not_decoded"         // The frame has a header that may hide UDP.
	NotUDP            = "not_udp"             // The frame belongs to another protocol, such as ARP or TCP.

	SwitchTimeMissing = "switch_time_missing" // The frame lacks the time that Options.Timestamps names.
	SwitchTimeSkewed  = "switch_time_skewed"  // The switch's time is at least moldcast.NotableSkew from the record's.
)

// A Note counts the frames of a file that were corrected or skipped for one reason.
type Note struct {
	Kind       string `json:"kind"`
	Header     string `json:"header,omitempty"` // set for NotDecoded and NotUDP
	Frames     int64  `json:"frames"`
	FirstFrame int64  `json:"first_frame"`

	// These describe the last frame of SwitchTimeSkewed.
	Group netip.AddrPort `json:"group,omitzero"`
	Skew  time.Duration  `json:"skew_ns,omitempty"` // positive if the switch is ahead
}

func (n Note) String() string {
	what := map[string]string{
		TimeCarried:       "the fraction of a second is 1 s or more and was carried over",
		TimeInNanoseconds: "the header says microseconds, but the times are in nanoseconds, and are read so from here on",
		TimeInterpolated:  "the time is missing, so that of the previous frame is used",
		TimeMissing:       "the time is missing, so an import uses the first one in the file, or else its modification time",
		NotDecoded:        n.Header + " is not decoded, so its content was skipped",
		NotUDP:            n.Header + " was skipped",

		SwitchTimeMissing: "the switch's time is missing, so that of the record is used",
		// Up to MaxSkew, packets are found and replayed by the switch's time. Beyond it, the record's time "counts" instead.
		SwitchTimeSkewed: fmt.Sprintf("the switch's clock for %v differs by %v from that of the records; check timestamp_offset; beyond %v, the records' times count",
			n.Group, n.Skew.Round(time.Second), moldcast.MaxSkew),
	}[n.Kind]
	if n.Header == LinkName(linkERF) {
		what += "; " + ConvertAdvice
	}
	if n.Frames == 1 {
		return fmt.Sprintf("%s (frame %d)", what, n.FirstFrame)
	}
	return fmt.Sprintf("%s (%d frames, first frame %d)", what, n.Frames, n.FirstFrame)
}

// A header identifies the place where the decoding of a frame stopped.
type header struct {
	field  string // one of the constants below, or a complete name
	number uint32
}

const (
	linkField     = "link type %d"
	etherField    = "EtherType 0x%04x"
	protocolField = "IP protocol %d"
)

var (
	shortHeader = header{field: "an incomplete or invalid link or tunnel header"}
	llcHeader   = header{field: "IEEE 802.2 LLC"}
	otherHeader = header{field: "a further header"}
)

// otherProtocols do not carry a feed. Any other header may hide one.
var otherProtocols = map[header]string{
	{etherField, 0x0806}: "ARP", {etherField, 0x8808}: "flow control", {etherField, 0x8809}: "LACP",
	{etherField, 0x88cc}: "LLDP", {etherField, 0x88f7}: "PTP", {etherField, 0x9000}: "loop test",
	{protocolField, 1}: "ICMP", {protocolField, 2}: "IGMP", {protocolField, 6}: "TCP",
	{protocolField, 58}: "ICMPv6", {protocolField, 88}: "EIGRP", {protocolField, 89}: "OSPF",
	{protocolField, 103}: "PIM", {protocolField, 112}: "VRRP", {protocolField, 132}: "SCTP",
	llcHeader: llcHeader.field,
}

// wrappers names headers that are not decoded, or not in every variant.
var wrappers = map[header]string{
	{etherField, 0x8864}: "PPPoE", {etherField, 0x88e5}: "MACsec", {etherField, 0x8903}: "Cisco FabricPath",
	{etherField, 0x22f3}: "TRILL", {etherField, 0x894f}: "NSH", {etherField, etherTypeArista}: "Arista",
	{etherField, etherTypeMPLS}: "MPLS", {etherField, etherTypeERSPAN3}: "ERSPAN III",
	{protocolField, ProtoGRE}: "GRE", {protocolField, 50}: "IPsec ESP", {protocolField, 51}: "IPsec AH",
	{protocolField, 115}: "L2TP", {linkField, 105}: "IEEE 802.11", {linkField, linkERF}: "Endace ERF",
}

const linkERF = 197

// LinkName returns a text such as "IEEE 802.11 (link type 105)".
func LinkName(link uint32) string { return header{linkField, link}.String() }

// ConvertAdvice helps with a capture of Ethernet that has another format or another link header, such as ERF.
const ConvertAdvice = "if it holds Ethernet, convert it with Wireshark's `editcap -F nsecpcap -T ether FILE new.pcap`"

// MaxNotes bounds the notes of a file. Further headers share one note.
const MaxNotes = 32

// notes collects the notes of a file in order of appearance.
type notes struct {
	list     []*Note
	byHeader map[header]*Note // For a corrected time, the key has the kind of the note as its field.
}

// KeepNotes makes d count the frames that it skips. That allocates memory, so it is not for a live interface.
func (d *Decoder) KeepNotes() { d.notes.byHeader = map[header]*Note{} }

// NoteTime counts a frame whose time the caller has changed, or that has none. It needs KeepNotes.
func (d *Decoder) NoteTime(kind string, frame int64) *Note {
	n := &d.notes
	key := header{field: kind}
	if n.byHeader[key] == nil {
		n.add(key, Note{Kind: kind, FirstFrame: frame})
	}
	note := n.byHeader[key]
	note.Frames++
	return note
}

// skipped counts a frame that was not decoded beyond h.
func (n *notes) skipped(h header, frame int64) {
	if n.byHeader[h] == nil && len(n.list) >= MaxNotes {
		h = otherHeader
	}
	if n.byHeader[h] == nil {
		note := Note{Kind: NotDecoded, Header: h.String(), FirstFrame: frame}
		if otherProtocols[h] != "" {
			note.Kind = NotUDP
		}
		n.add(h, note)
	}
	n.byHeader[h].Frames++
}

func (n *notes) add(key header, note Note) {
	n.byHeader[key], n.list = &note, append(n.list, &note)
}

// String returns a text such as "ARP (EtherType 0x0806)".
func (h header) String() string {
	if h.field != linkField && h.field != etherField && h.field != protocolField {
		return h.field
	}
	number := fmt.Sprintf(h.field, h.number)
	if name := cmp.Or(otherProtocols[h], wrappers[h]); name != "" {
		return name + " (" + number + ")"
	}
	return number
}

// Notes lists what was corrected or skipped so far, in order of appearance.
func (d *Decoder) Notes() []Note {
	list := make([]Note, len(d.notes.list))
	for i, n := range d.notes.list {
		list[i] = *n
	}
	return list
}
