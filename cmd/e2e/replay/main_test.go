// Package replay checks the datagrams and answers of a running replay.
package replay

import (
	"os"
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == "HANDLER" {
		runHandler(os.Args[2:])
		return
	}
	e2e.Main(m)
}
