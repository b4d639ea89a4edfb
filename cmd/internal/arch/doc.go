// Package arch holds the tests of the repository's structure: the direction of imports,
// the pure packages, one step a line, the names of the commands' files,
// and the links and messages in the manual.
package arch
