// Package capture records multicast feeds into an archive. Each channel is a
// receiver. A [Node] runs them all on one mcast.Loop, and replaces those that a reload changes.
//
//	lines, repairs ──► receiver ──► sink ──► store.Recording
//
// Package receiver decides what is new and requests what has not arrived. This
// package adds the rest. Begin with channel.go, which has the steps of a turn.
//
//	sink.go, doubts.go       opens recordings for the receiver, and stores possible losses that leave no gap
//	rules.go, health.go      the problems of a channel; status.go reports its state
//	node.go, reload.go       many channels in one process
//	heal.go, repairs.go      automatic repairs from other nodes, and the server side of `moldtape repair`
//	acks.go, retention.go    acknowledgements to a publisher, and the deletion of old segments
//
// A channel leaves writing, and the reading of stored messages, to other goroutines. If the disk is slow, the
// packets stay in the channel's queue (the inbox) and in the kernel. If it is full or hangs, the archive refuses messages. They
// stay missing and are requested when there is room again.
package capture
