package recovery

import "github.com/moldtape/moldtape/moldcast"

// SnapshotService is the way in which a venue gives the books to a handler that joins late.
type SnapshotService uint8

// The values of SnapshotService.
const (
	NoSnapshots     SnapshotService = iota
	SnapshotPorts                   // a TCP port for each unit
	SnapshotRefresh                 // a group, on which the request server answers
	SnapshotLoop                    // a group, on which the snapshots repeat without a request
)

var snapshotServices = map[string]SnapshotService{
	moldcast.DefaultFeed: SnapshotPorts,
	Cboe:                 SnapshotPorts,
	NYSE:                 SnapshotRefresh,
	CME:                  SnapshotLoop,
}

// SnapshotServiceOf returns the service that moldtape has for a feed.
func SnapshotServiceOf(feed string) SnapshotService { return snapshotServices[feed] }
