// Package dissect finds the UDP datagram in a frame. Package capfile uses it for the frames of capture files, and package
// mcast for those of a tap. It needs only the standard library, so a program that has sockets does not link the libraries
// for files.
//
// The link types are Ethernet, raw IP, Linux cooked (SLL, SLL2), null and loopback.
// IPv4 and IPv6 fragments are reassembled. These headers are removed, in any
// combination. "Type" is the EtherType of what follows. Sizes are in bytes.
//
//	VLAN, QinQ   0x8100, 0x88a8, 0x9100, 0x9200, 0x9300: tag 2, type 2
//	Arista time  0xd28b: subtype 0x0001, version 2, time 8 (version 0x?1?) or 6 (0x?2?), type 2
//	Cisco time   0x88b5: time 6, type 2
//	other tags   VN-Tag 0x8926: 4, type 2; E-Tag 0x893f and Cisco MetaData 0x8909: 6, type 2
//	PBB          0x88e7: tag 4, Ethernet
//	SNAP         a length up to 1500: aa aa 03 00 00 00, type 2
//	MPLS         0x8847, 0x8848: labels of 4, then IP, or Ethernet with an optional control word 4
//	IP in IP     IP protocols 4 and 41
//	GRE          IP protocol 47: flags 2, type 2, optional checksum 4, key 4 and sequence 4
//	ERSPAN I     GRE type 0x88be without a sequence: Ethernet
//	ERSPAN II    GRE type 0x88be with a sequence: header 8, Ethernet
//	ERSPAN III   GRE type 0x22eb: header 12, optional subheader 8, Ethernet or IP
//	VXLAN        UDP ports 4789 and 8472: flags 0x08, unused 3, network 3, unused 1, Ethernet
//
// A frame with any other header is skipped, and [Decoder.Notes] names and counts it.
// A datagram ends at its UDP length, so padding and trailers are no payload. Its time is
// that of the record, unless [Options.Timestamps] names a switch; switches.go has their layouts.
// A frame that the snap length has cut has no trailer. Of several times, the innermost counts.
// If a datagram has no UDP checksum, that of a VXLAN packet around it counts.
//
// The package decodes frames itself, because gopacket misreads several valid ones
// and is too slow for a feed.
package dissect
