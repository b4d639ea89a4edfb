// Package moldcast implements the MoldUDP64 protocol, and has the types that all packages share:
// sequence numbers, times, holes and doubts. It also has the wire format, a Sender, and a Ring of the newest messages.
// Its types take the time as an argument. They own no socket, goroutine or lock.
//
// # Wire format (NASDAQ MoldUDP64 1.00; all integers big-endian)
//
//	data       session[10]  sequence u64 of the first message  count u16
//	           then count × { length u16, data }
//	heartbeat  count 0; sequence of the next message
//	end        count 0xFFFF; sequence of the next message
//	request    session[10]  first sequence u64  requested count u16
//
// Each message has a sequence number, or sequence for short, from 1. A message may be empty.
package moldcast
