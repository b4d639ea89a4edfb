package httpd

import (
	"encoding/json"
	"net/http"
	"sync/atomic"
)

// maxFullLists limits the requests for /status?all at one time, because each can hold megabytes.
const maxFullLists = 4

// A rendering is a Document in one format.
type rendering struct {
	number uint64 // of the Document
	body   []byte
	err    error
}

// page serves the status in one format. Clients share the bytes, so a flood
// costs little CPU time, and a client that does not read costs little memory.
func (s *server) page(contentType string, render func(*Document) ([]byte, error)) http.HandlerFunc {
	renderings := newBudget()
	var latest atomic.Pointer[rendering]
	latest.Store(new(rendering))
	return func(w http.ResponseWriter, r *http.Request) {
		d, err := s.document(r.Context())
		isStale := func() bool { return latest.Load().number < d.number }
		if err == nil && isStale() {
			err = renderings.run(r.Context(), "", func() {
				if isStale() {
					newest := s.last.Load() // It satisfies all who wait.
					body, err := render(newest)
					latest.Store(&rendering{newest.number, body, err})
				}
			})
		}
		switch answer := latest.Load(); {
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case answer.err != nil:
			http.Error(w, answer.err.Error(), http.StatusInternalServerError)
		default:
			w.Header().Set("Content-Type", contentType)
			_, _ = w.Write(answer.body) // It fails if the client has left.
		}
	}
}

// statusPage lists all recordings only on request, and only for a few clients at a time.
func (s *server) statusPage() http.HandlerFunc {
	encode := func(d *Document) ([]byte, error) {
		text, err := json.Marshal(d.jsonForm())
		return append(text, '\n'), err
	}
	all := limit(make(chan struct{}, maxFullLists), s.page("application/json", encode))
	brief := s.page("application/json", func(d *Document) ([]byte, error) { return encode(d.brief()) })
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("all") {
			all(w, r)
		} else {
			brief(w, r)
		}
	}
}
