// Package arch holds the tests of the repository's structure: the direction of imports,
// the pure packages, one step a line, and the links in the guides.
package arch
