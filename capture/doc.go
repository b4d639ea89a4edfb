// Package capture records multicast feeds into an archive. Each channel is a
// receiver with its own goroutine. A [Node] runs them, and replaces those that a reload changes.
//
//	lines, repairs ──► receiver ──► sink ──► store.Recording
//
// Package receiver decides what is new and requests what is missing. This
// package adds the archive (sink.go), the state of a channel (health.go,
// status.go), acknowledgements to a publisher (acks.go) and retention.
//
// The goroutine of a channel does not write itself, and reads stored messages
// in the background. If the disk is slow, the packets stay in the inbox and the kernel. If it is full or hangs,
// the archive refuses messages. They stay missing and are requested when there is room again.
package capture
