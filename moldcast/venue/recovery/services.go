package recovery

import "github.com/moldtape/moldtape/moldcast"

// SnapshotService is the way in which a venue gives the books to a handler that joins late.
type SnapshotService uint8

// The values of SnapshotService.
const (
	NoSnapshots     SnapshotService = iota
	SnapshotPorts                   // A client logs in at a TCP port, of which each unit (sequence) of the feed has one.
	SnapshotRefresh                 // A client sends a request to the server for lost messages, which answers on a multicast group.
	SnapshotLoop                    // The snapshots repeat on a multicast group, without a request.
)

var snapshotServices = map[string]SnapshotService{
	moldcast.DefaultFeed: SnapshotPorts, // MoldUDP64, with Nasdaq's GLIMPSE
	Cboe:                 SnapshotPorts,
	NYSE:                 SnapshotRefresh,
	CME:                  SnapshotLoop,
}

// SnapshotServiceOf returns the service that moldtape has for a feed.
func SnapshotServiceOf(feed string) SnapshotService { return snapshotServices[feed] }
