package feed

import "github.com/moldtape/moldtape/moldcast"

// IEXProtocolID returns the protocol in the header of a stored IEX-TP packet. The ID is 0
// if the packet was repaired without its header.
func IEXProtocolID(f moldcast.Feed, h moldcast.Header) (id uint16, isIEX bool) {
	return uint16(h.Flags >> 8), f.Name == iexName
}

// SendTime returns the venue's send time of a stored packet, or 0 if it has none.
func SendTime(f moldcast.Feed, p moldcast.Piece) moldcast.Stamp {
	if datagram := p.Msgs.Next(); f.Name == (CME{}).Properties().Name && len(datagram) >= cmeHeader {
		return moldcast.Stamp(le.Uint64(datagram[4:]))
	}
	return p.Header.Sent
}
