//go:build race

package envtest

// Race reports whether the race detector is on. It allocates and slows tests down.
const Race = true
