// Package secondreader proves that store/FORMAT.md suffices to read an archive and a bucket.
// It was written from FORMAT.md alone, and must import no package of moldtape.
// It is only a test, so it panics on damaged input.
package secondreader
