package dissect

import (
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A Frame is one record of a file, or one frame from an interface.
type Frame struct {
	Data      []byte         // is valid until the next record is read
	Stamp     moldcast.Stamp // 0 if the record has no usable time
	Link      uint32         // the link type, such as Ethernet
	IsCut     bool           // The frame was longer than Data.
	IsInvalid bool           // The record is inconsistent, but its end was found.
	Pos       int64          // of the record
	Number    int64          // counts from 1
}

// Fault describes why a datagram is not whole.
type Fault uint8

// The faults of a datagram.
const (
	Whole Fault = iota
	Cut
	BadHeader
	BadIPSum
	BadUDPSum
	Incomplete
	Disagree
	BadRecord
)

var faultTexts = [...]string{
	Whole:      "whole",
	Cut:        "the captured frame is shorter than the datagram",
	BadHeader:  "the IP or UDP header is inconsistent",
	BadIPSum:   "the IP header checksum is wrong",
	BadUDPSum:  "the UDP checksum is wrong",
	Incomplete: "fragments of the datagram are missing",
	Disagree:   "fragments of the datagram overlap with different bytes",
	BadRecord:  "the record has an invalid length or interface number",
}

func (f Fault) String() string { return faultTexts[f] }

// Packet is one UDP datagram.
type Packet struct {
	Stamp    moldcast.Stamp // of the frame, or of the last fragment; 0 if no frame so far has a time
	Exact    moldcast.Stamp // the time in the frame that Options.Timestamps names, without its offset; 0 if there is none
	Src, Dst netip.AddrPort // are invalid if the IP header was not captured
	Payload  []byte         // is valid until the next frame is decoded
	Pos      int64          // byte position of the frame's record in the uncompressed file
	Frame    int64          // counts from 1, as in Wireshark
	File     int32          // is copied from Options
	Fault    Fault          // If it is not Whole, Payload may be incomplete or damaged.
	NoPort   bool           // The UDP header was not captured, so the ports are unknown.

	// A frame may have two times: that of its record in the file, and Exact, which a switch has written into the frame. A
	// capfile.Reader chooses between them by moldcast.Timestamps.Times. It sets Stamp to the one that orders the datagrams, and
	// also these fields.
	Recorded moldcast.Stamp // the unchanged time of the record
	Arrival  moldcast.Stamp // like Stamp, but keeps a switch's time that is too far off to order by
	IsExact  bool           // Stamp is from the source that Options.Timestamps names.

	Sum SumState // the result of checking the UDP checksum
}

// Options configures a Decoder, or the capfile.Reader around it.
type Options struct {
	// Checksums enables the check of IPv4 header and UDP checksums. A datagram
	// with a wrong one is delivered with its Fault.
	Checksums bool

	// File tells the files of one import apart, since each may have been captured on another host.
	File int32

	// Timestamps names the switch whose time is read into Packet.Exact.
	Timestamps moldcast.TimeSource

	// Offset is added by a capfile.Reader to the times of that switch, or else to those of the records.
	Offset time.Duration
}
