package httpd

import (
	"encoding/json"
	"errors"
	"net/http"
	"sync"

	"golang.org/x/sync/semaphore"
)

// This file serves the node's Document as a whole: as JSON for /status, and through server.page also for /metrics.

// maxFullLists limits the requests for /status?all at one time, because each can hold megabytes.
const maxFullLists = 4

// maxChannelPages limits the requests for /status?channel at one time, because each is encoded separately.
const maxChannelPages = 32

// page returns a handler that serves the status in one format. Clients share the bytes, so a flood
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
			writeError(w, err)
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
	number uint64 // of the Document in body; each new Document has a higher one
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

// statusPage serves /status. It lists all recordings only with ?all, and only for a few clients at a time.
func (s *server) statusPage() http.HandlerFunc {
	all := limit(semaphore.NewWeighted(maxFullLists), s.page("application/json", encodeStatus))
	brief := s.page("application/json", func(d *Document) ([]byte, error) { return encodeStatus(d.brief()) })
	one := limit(semaphore.NewWeighted(maxChannelPages), s.channelPage)
	return func(w http.ResponseWriter, r *http.Request) {
		switch query := r.URL.Query(); {
		case query.Get("channel") != "":
			one(w, r)
		case query.Has("all"):
			all(w, r)
		default:
			brief(w, r)
		}
	}
}

func encodeStatus(d *Document) ([]byte, error) {
	text, err := json.Marshal(d.jsonForm())
	return append(text, '\n'), err
}

// channelPage serves /status?channel=NAME. Its page is used only once, because the next request may name another channel.
func (s *server) channelPage(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	s.page("application/json", func(d *Document) ([]byte, error) {
		d = d.only(query.Get("channel"))
		switch {
		case len(d.Health.Channels) == 0:
			return nil, refusal{errors.New("the node has no channel of that name; `moldtape status --all` lists its channels"), http.StatusNotFound}
		case query.Has("all"):
			return encodeStatus(d)
		}
		return encodeStatus(d.brief())
	})(w, r)
}
