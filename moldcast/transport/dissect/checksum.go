package dissect

import (
	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
)

// SumState is the result of checking a UDP checksum.
type SumState uint8

// The results of checking a UDP checksum.
const (
	SumAbsent SumState = iota // The sender has computed no checksum, or it was not checked.
	SumRight
	SumWrong
)

// checkUDP checks the checksum of b, which is a UDP header with its payload. The caller has ruled out the checksum 0, which
// means none (RFC 768). A checksum that covers only the pseudo header counts as absent: Linux leaves that value for the
// network card to complete, so a capture on the sending host shows it in undamaged packets. addrs holds the source and the
// destination address.
func checkUDP(b, addrs []byte) SumState {
	switch field, partial := be.Uint16(b[6:]), inetsum.Pseudo(addrs, len(b)); {
	case inetsum.Fold(inetsum.Add(b, partial)) == 0xffff:
		return SumRight
	case field == inetsum.Fold(partial):
		return SumAbsent
	}
	return SumWrong
}
