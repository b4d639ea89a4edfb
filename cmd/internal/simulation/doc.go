// Package simulation holds the test that plays the life of a plant, which is a whole installation: a venue, two sites, a
// bucket and backups, for days of virtual time. The sites run the real commands through cli.MainOn.
// Only their disks, sockets, clocks and signals are simulated.
//
//	seed ──draw──▶ script ──play──▶ finding ──shrink──▶ script in testdata
//
// A script names the features of the plant, and lists what happens to it. After each event, an oracle
// compares the archives with what the venue has sent. The oracle shares no rule with the program. A finding is a difference that
// it reports, and shrinking reduces the script to what is needed to show it. A stored script may also expect an exact result.
//
// A finding is unsafe, a needless failure, or waste. A search fails for an unsafe one, and for another one if its shrunk script
// has a single ordinary fault. It prints the rest as rates. A regression is always a stored script, because a changed generator
// draws another case from the same seed. The folder of a script says when it is played, and which findings it may have:
//
//	testdata/quick          in each run                             none
//	testdata                with MOLDTAPE_LONG                      none
//	testdata/open           with MOLDTAPE_LONG                      exactly those of its lines "open"
//	testdata/open/varying   with MOLDTAPE_LONG and MOLDTAPE_SEED    any of those
//
// These flags follow go test ./cmd/internal/simulation -v:
//
//	-run Scripts/NAME -logs       shows the logs and verdicts of a script in any of those folders
//	-run Scripts -scripts DIR     plays the scripts of another folder, and shrinks their findings
//	-run Promises -search 10m     plays new scripts from MOLDTAPE_SEED; see also -profile and -failfast
//
// The order of goroutines is not fixed. So a fault that needs a race may not show in each play of its script.
//
// Virtual time stands still while a goroutine waits for a sync.Mutex. If the holder of that mutex
// waits for time or the network, the play hangs, and the test prints its script and all stacks.
// Use a channel as the lock in such a place.
package simulation
