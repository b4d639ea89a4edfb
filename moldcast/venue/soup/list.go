package soup

import (
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has our extension with which a client lists the recordings of a server. The client sends a debug frame with a
// query, and then logs in to ListSession. The server sends the list in debug frames, and rejects the login to end it.

const (
	listRequest = "moldtape list " // begins the debug text that requests a list
	listPrefix  = "list "          // begins each debug text of the answer
)

// ListSession is the session of a login that requests a list. A server without lists rejects it.
var ListSession = moldcast.Session([]byte("LIST?     "))

// readListLogin reads the rest of a request for a list, and the login that must follow. The query has size bytes, of which
// start was read already.
func readListLogin(r io.Reader, start []byte, size int) (*Login, error) {
	text, err := readRest(r, start, size)
	if err != nil {
		return nil, err
	}
	login, _, err := readFrame(r, afterRequest) // In this state, only a login is accepted.
	if login != nil {
		login.List = string(text)
	}
	return login, err
}

// AppendList appends the whole answer to a request for a list. The text is printable ASCII.
func AppendList(dst, text []byte) []byte {
	for part := range slices.Chunk(text, maxDebug-len(listPrefix)) {
		dst = AppendDebug(dst, listPrefix+string(part))
	}
	return AppendRejected(dst, SessionNotAvailable)
}

// ParseList returns the part of a list that a debug text has.
func ParseList(text string) (part string, ok bool) { return strings.CutPrefix(text, listPrefix) }
