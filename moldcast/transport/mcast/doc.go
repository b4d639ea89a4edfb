// Package mcast sends and receives UDP multicast in batches, on Linux. A feed often arrives twice, on separate groups or
// networks. Each such copy is a line, and the lines of one feed form a channel.
//
// A [Conn] is a UDP socket with kernel timestamps and drop counts. An [InOrder]
// is a socket for senders that must know which datagrams were sent. Package
// mcasttest replaces sockets in tests. An [Inbox] merges all sockets of one receiver:
//
//	receive ring ──▶ pump ──▶ a list in place ──┬──▶ Inbox.Pop
//	UDP sockets  ──▶ pump ──▶ a queue of copies ┘
//
// A pump reads one interface, and one [Loop] runs all pumps and receivers; begin with loop.go. Each line has its own list and
// its own queue. While a queue is full, the datagrams wait in the kernel. If its receiver has stalled, the pump drops and counts
// them instead, so that the other channels continue; see [Inbox.KeepAlive]. Nothing is allocated for a datagram. A pump also
// joins its groups again after an outage of their interface.
//
// A receive ring is memory into which the kernel writes packets, so that reading them needs no system call. Both kinds of
// [Backend] deliver the same datagrams with the same timestamps. A ring also delivers those with an impossible sender, such
// as 127.0.0.1 on a cable.
//
// A [Hub] owns the Loop and the pumps of a process. It adds and removes inboxes while the others receive.
//
// A tap is a ring without UDP sockets. It gets the frames of a promiscuous interface,
// and package dissect finds the datagrams in them.
//
// With an [FDStore], the sockets and rings outlive the process. The next process
// continues with the first datagram that this one has not read.
//
// A goroutine that waits in a system call holds a Go processor for a moment.
// On few cores, a program should raise GOMAXPROCS for its busy sockets.
package mcast
