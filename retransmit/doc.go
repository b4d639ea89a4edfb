// Package retransmit serves stored messages to receivers that missed them.
//
// A Server answers MoldUDP64 requests over UDP. A request gets at most one
// packet, from the address that it was sent to. The packet holds as many whole
// messages from the first requested one as fit the MTU, and it ends before a
// hole, which is a range that the archive lacks. A message that exceeds the MTU
// is sent alone. A request without an answer is counted under exactly one Reason.
//
// A sender that restarts may use the same numbers again, so each of its runs is
// stored as a separate take. Where the capture cannot rule out a restart, the
// recording has a discontinuity. A receiver relies on all messages of an answer
// being of one take, so an answer has at most one message of a discontinuity.
// A recovery stream cannot end there, so it announces the discontinuity instead.
//
// A StreamServer sends recovery streams over SoupBinTCP: an optional snapshot,
// then stored messages, then live ones. Nothing is queued for a reader. A slow
// reader reads the archive later, so it delays neither a capture nor other
// readers.
//
// A Catalog finds the recordings of an archive for both servers. The servers of package
// venue also share the Acceptor of connections, the Users and the Meter with them.
package retransmit
