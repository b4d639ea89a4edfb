// Package bucket uploads archives to an S3 server, and reads, holds and prunes them there.
package bucket

import (
	"testing"

	"github.com/moldtape/moldtape/cmd/e2e"
)

func TestMain(m *testing.M) { e2e.Main(m) }
