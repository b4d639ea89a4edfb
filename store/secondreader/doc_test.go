// Package secondreader proves that cmd/manual/15-format.md suffices to read an archive and a bucket.
// It was written from cmd/manual/15-format.md alone, and must import no package of moldtape.
// It is only a test, so it panics on damaged input.
package secondreader
