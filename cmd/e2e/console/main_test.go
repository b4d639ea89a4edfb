// Package console checks what an operator sees: the web console, the metrics and the alerts.
package console

import (
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
