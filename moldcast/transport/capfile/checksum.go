package capfile

import (
	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// sumState is the result of checking a UDP checksum.
type sumState uint8

const (
	sumAbsent sumState = iota // The sender has computed no checksum, or it was not checked.
	sumRight
	sumWrong
)

// checkUDP checks the checksum of b, which is a UDP header with its payload. The caller has ruled out the checksum 0, which
// means none (RFC 768). A checksum that covers only the pseudo header counts as absent: Linux leaves that value for the
// network card to complete, so a capture on the sending host shows it in undamaged packets. addrs holds the source and the
// destination address.
func checkUDP(b, addrs []byte) sumState {
	switch field, partial := be.Uint16(b[6:]), pseudo(addrs, len(b)); {
	case inetsum.Fold(inetsum.Add(b, partial)) == 0xffff:
		return sumRight
	case field == inetsum.Fold(partial):
		return sumAbsent
	}
	return sumWrong
}

// pseudo sums the pseudo header of a UDP datagram of n bytes (RFC 768, RFC 8200
// section 8.1). addrs holds the source and the destination address.
func pseudo(addrs []byte, n int) uint64 { return inetsum.Add(addrs, protoUDP+uint64(n)) }
