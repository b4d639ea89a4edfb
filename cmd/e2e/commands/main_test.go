// Package commands runs the scripts in testdata, and the commands of the README.
package commands

import (
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
