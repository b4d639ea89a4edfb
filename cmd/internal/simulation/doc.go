// Package simulation holds the test that plays the life of a plant, which is a whole installation: a venue, two sites, a
// bucket and backups, for days of virtual time. The sites run the real commands through cli.MainOn.
// Only their disks, sockets, clocks and signals are simulated.
//
//	seed ──draw──▶ script ──play──▶ finding ──shrink──▶ script in testdata
//
// A script names the features of the plant, and lists what happens to it. After each event, an oracle
// compares the archives with what the venue has sent. The oracle shares no rule with the program. A finding is a difference that
// it reports, and shrinking reduces the script to what is needed to show it.
//
//	go test ./cmd/internal/simulation                                   plays the scripts and some seeds
//	MOLDTAPE_SEED=N go test ./cmd/internal/simulation -v -search 10m    plays new seeds, and counts what occurs
//	go test ./cmd/internal/simulation -v -run Scripts/NAME -logs        shows the logs and verdicts of a script
//
// The scripts in testdata/open show faults that are not fixed yet. Play them with -scripts testdata/open.
//
// The order of goroutines is not fixed. So a fault that needs a race may not show in each play of its script.
//
// Virtual time stands still while a goroutine waits for a sync.Mutex. If the holder of that mutex
// waits for time or the network, the play hangs, and the test prints its script and all stacks.
// Use a channel as the lock in such a place.
package simulation
