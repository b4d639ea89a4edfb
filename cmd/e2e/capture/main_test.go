// Package capture records feeds with a running node, and stops, kills and starves it.
package capture

import (
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
