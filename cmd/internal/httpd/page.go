package httpd

import (
	"encoding/json"
	"net/http"
	"sync"

	"golang.org/x/sync/semaphore"
)

// maxFullLists limits the requests for /status?all at one time, because each can hold megabytes.
const maxFullLists = 4

// page serves the status in one format. Clients share the bytes, so a flood
// costs little CPU time, and a client that does not read costs little memory.
func (s *server) page(contentType string, render func(*Document) ([]byte, error)) http.HandlerFunc {
	latest := &rendering{render: render}
	return func(w http.ResponseWriter, r *http.Request) {
		d, err := s.document(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		body, err := latest.of(d)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", contentType)
		_, _ = w.Write(body) // It fails if the client has left.
	}
}

// A rendering is the newest Document in one format.
type rendering struct {
	render func(*Document) ([]byte, error)

	mu     sync.Mutex
	number uint64 // of the Document
	body   []byte
	err    error
}

// of returns the rendering of d, or of a newer Document.
func (r *rendering) of(d *Document) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.number < d.number {
		r.number = d.number
		r.body, r.err = r.render(d)
	}
	return r.body, r.err
}

// statusPage lists all recordings only on request, and only for a few clients at a time.
func (s *server) statusPage() http.HandlerFunc {
	encode := func(d *Document) ([]byte, error) {
		text, err := json.Marshal(d.jsonForm())
		return append(text, '\n'), err
	}
	all := limit(semaphore.NewWeighted(maxFullLists), s.page("application/json", encode))
	brief := s.page("application/json", func(d *Document) ([]byte, error) { return encode(d.brief()) })
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("all") {
			all(w, r)
		} else {
			brief(w, r)
		}
	}
}
