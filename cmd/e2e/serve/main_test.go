// Package serve requests messages from a node: retransmission, recovery streams and repair.
package serve

import (
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
