// Package soak measures memory, loss and delay under load. Its tests run one at a time.
package soak

import (
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
