// Package linuxonly does not compile on another system than Linux, and its error says why. Each package that calls Linux imports
// it, directly or through another one. Go compiles no package whose import has failed, so a user sees only that one error.
package linuxonly
