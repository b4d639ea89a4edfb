// Package arch holds the tests of the repository's structure: who may import whom, the
// size of packages and types, one step a line, and the links in the guides.
package arch
