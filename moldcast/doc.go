// Package moldcast implements MoldUDP64: the wire format, a Ring of the newest
// messages, a Sender, and the acknowledgements of archives. Its types take the
// time as an argument, and own no socket, goroutine, lock or clock.
//
// # Wire format (NASDAQ MoldUDP64 1.00; all integers big-endian)
//
//	data       session[10]  sequence u64 of the first message  count u16
//	           then count × { length u16, data }
//	heartbeat  count 0; sequence of the next message
//	end        count 0xFFFF; sequence of the next message
//	request    session[10]  first sequence u64  requested count u16
//
// Sequences count messages, from 1. A message may be empty.
package moldcast
