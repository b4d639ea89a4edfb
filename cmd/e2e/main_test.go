// Package e2e tests the program as a whole. It starts moldtape as a process, sends it a
// feed, and reads its status and its archive. The files harness_*_test.go have the tools.
//
// It is one package, because each package would link the whole program. Its tests run at
// the same time, so they listen on port 0 or on a port from envtest.ReservePort.
//
// Without MOLDTAPE_LONG, only the manual's tour, the golden archive and one test for each
// job run. Any other test calls envtest.LongOnly, or is a script in testdata/long. The race
// detector runs the tests whose names begin with TestWholeNode.
package e2e

import (
	"flag"
	"os"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/moldtape/moldtape/cmd/internal/cli"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// Hang is the timeout for events that must occur. It is long, so that a busy machine does
// not fail a test.
const Hang = 5 * time.Minute

// TestMain puts the test binary first on the path, under the name moldtape. Under that
// name, the binary runs as the program.
func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == "HANDLER" {
		runHandler(os.Args[2:])
		return
	}
	if envtest.Race { // The other tests need the program at full speed.
		_ = flag.Set("test.run", "^TestWholeNode") // The value is valid.
	}
	testscript.Main(m, map[string]func(){
		"moldtape": func() { os.Exit(cli.Main(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) },
	})
}
