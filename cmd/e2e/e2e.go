// Package e2e is the harness of the end-to-end tests, which lie in the folders below it.
// It starts moldtape as a process, sends it a feed, and reads its status and its archive.
// Only tests import it.
//
// The packages run at the same time. A test therefore listens on port 0, or on a port
// from testenv.ReservePort. Each new package adds the time to link the whole program.
package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/moldtape/moldtape/cmd/internal/cli"
)

// Hang is the timeout for events that must occur. It is long, so that a busy machine does
// not fail a test.
const Hang = 5 * time.Minute

// Main must be called by the TestMain of each package. It puts the test binary first on
// the path, under the name moldtape. Under that name, the binary runs as the program.
func Main(m *testing.M) {
	testscript.Main(m, map[string]func(){
		"moldtape": func() { os.Exit(cli.Main(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) },
	})
}
