package e2e

import (
	"os"
	"strconv"

	"github.com/rogpeppe/go-internal/testscript"
)

// flipBit FILE OFFSET inverts one bit of the byte at OFFSET.
func flipBit(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: flip FILE OFFSET")
	}
	at, err := strconv.Atoi(args[1])
	ts.Check(err)
	name := ts.MkAbs(args[0])
	b, err := os.ReadFile(name)
	ts.Check(err)
	b[at] ^= 0x10
	ts.Check(os.WriteFile(name, b, 0o644))
}
