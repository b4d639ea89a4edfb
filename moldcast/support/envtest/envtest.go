// Package envtest holds the settings and helpers that all tests share. Only
// tests import it. It reads three environment variables:
//
//	MOLDTAPE_LONG=1       runs the long tests too
//	MOLDTAPE_SEED=N       selects other random inputs, and with MOLDTAPE_LONG the large sizes; the default is 0
//	MOLDTAPE_CORPUS=DIR   names the folder of real capture files
//
// Importing the package fixes the seed of all property tests, so that a commit
// is tested with the same inputs in every run. It also keeps temporary files in
// memory if there is room. Set TMPDIR to test another file system.
package envtest

import (
	"cmp"
	"flag"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	_ "pgregory.net/rapid" // registers the flags that init sets
)

func init() {
	// The offset is arbitrary. Without it rapid would get the seed 0, which it
	// replaces with a random one.
	const offset = 20161130
	if err := flag.Set("rapid.seed", strconv.FormatUint(offset+Seed(), 10)); err != nil {
		log.Fatal(err)
	}
	// Ordinary tests try 25 cases. A search keeps rapid's default of 100. So does the race detector, because it runs
	// with -short, for which rapid tries only a fifth.
	if !Exploring() && !Race {
		_ = flag.Set("rapid.checks", "25") // The value is valid.
	}
	// A test binary that runs under the name moldtape keeps the program's settings.
	if strings.HasSuffix(os.Args[0], ".test") {
		saveTime()
	}
}

// saveTime changes the settings of the process that cost time, and on which no test depends.
func saveTime() {
	debug.SetGCPercent(400)      // The heaps of tests are small, so the collector would take a third of their time.
	os.Unsetenv("AWS_CA_BUNDLE") // Each client of a bucket would parse all certificates of this host.

	// Many tests wait, so more of them run at once than there are cores. The flag -parallel overrides this default.
	testing.Init()
	_ = flag.Set("test.parallel", strconv.Itoa(max(4, runtime.GOMAXPROCS(0)))) // The value is valid.

	// Tests create and sync thousands of small files. The large sizes of a search stay on the disk.
	const memory = "/dev/shm"
	if os.Getenv("TMPDIR") == "" && !Exploring() && canHoldTests(memory) {
		os.Setenv("TMPDIR", memory)
	}
}

// canHoldTests reports whether a folder has room for the archives of tests, and lets their programs run.
// A container often has only 64 MB of shared memory.
func canHoldTests(dir string) bool {
	const room = 4 << 30
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil || unix.Access(dir, unix.W_OK) != nil {
		return false
	}
	return fs.Flags&unix.ST_NOEXEC == 0 && fs.Bavail*uint64(fs.Bsize) >= room
}

// Seed returns MOLDTAPE_SEED. It ends the process if the value is invalid.
func Seed() uint64 {
	text := cmp.Or(os.Getenv("MOLDTAPE_SEED"), "0")
	seed, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		log.Fatalf("MOLDTAPE_SEED=%s: want a number from 0 to 2^63-1", text)
	}
	return seed
}

// Rand returns a generator whose output depends only on a, b and Seed. Use it in
// tests that must pass for every random input.
func Rand(a, b uint64) *rand.Rand { return rand.New(rand.NewPCG(a+Seed(), b)) }

// Long reports whether MOLDTAPE_LONG is set.
func Long() bool { return os.Getenv("MOLDTAPE_LONG") != "" }

// Exploring reports whether this run searches for new faults, as .ci/explore does. It has both
// MOLDTAPE_LONG and a new MOLDTAPE_SEED.
func Exploring() bool { return Long() && Seed() != 0 }

// Size returns large while Exploring, and otherwise small, which is the smallest size that proves the point of a test.
func Size(large, small int) int {
	if Exploring() {
		return large
	}
	return small
}

// Sampler returns a function that selects every n-th case of a test, or each one while Exploring.
// If the cases are a product of several lists, n should share no factor with their lengths.
func Sampler(n int) (selects func() bool) {
	cases := -1
	return func() bool {
		cases++
		return cases%Size(1, n) == 0
	}
}

// LongOnly skips the test unless MOLDTAPE_LONG is set.
func LongOnly(t *testing.T) {
	t.Helper()
	if !Long() {
		t.Skip("this test is long: set MOLDTAPE_LONG=1 to run it")
	}
}

// ExploreOnly skips the test unless the run is Exploring. Use it where only a large size shows
// anything, or where the result varies from run to run.
func ExploreOnly(t *testing.T) {
	t.Helper()
	if !Exploring() {
		t.Skip("only .ci/explore runs this test: set MOLDTAPE_LONG=1 and MOLDTAPE_SEED to run it")
	}
}

// NotWithRace skips a test that only computes, or that needs the full speed. The race detector slows code by a factor of 10 to 20.
func NotWithRace(t *testing.T) {
	t.Helper()
	if Race {
		t.Skip("the race detector makes this test too slow")
	}
}

// Corpus returns the folder of real capture files. It skips the test if
// MOLDTAPE_CORPUS is not set.
func Corpus(t testing.TB) string {
	t.Helper()
	dir := os.Getenv("MOLDTAPE_CORPUS")
	if dir == "" {
		t.Skip("MOLDTAPE_CORPUS is not set")
	}
	return dir
}

// Eventually polls until ok returns true. The timeout is long, so that only a
// hang fails the test, and a busy machine does not.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); Pause(began) {
		if time.Since(began) > 5*time.Minute {
			t.Fatalf("timeout while waiting until %s", what)
		}
	}
}

// Pause sleeps between two polls of a wait. It grows with that wait, because polls take CPU time from what they wait for.
func Pause(began time.Time) {
	time.Sleep(min(5*time.Millisecond+time.Since(began)/20, 50*time.Millisecond))
}
