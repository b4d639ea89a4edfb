package httpd

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
)

// A zoneOffset holds from its time until that of the next.
type zoneOffset struct {
	Since   int64  `json:"since"`   // Unix time
	Seconds int    `json:"seconds"` // east of UTC
	Name    string `json:"name"`    // such as EDT
}

// serveZone serves a time zone as a module of the page. It lists the offsets, because
// the zone may have no name that a browser knows.
func serveZone(zone *time.Location) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		text, _ := json.Marshal(map[string]any{"name": term.Zone{Location: zone}.String(), "offsets": offsetsOf(zone)}) // These types cannot fail.
		w.Header().Set("Content-Type", "text/javascript; charset=utf-8")
		fmt.Fprintf(w, "export default %s;\n", text)
	}
}

// offsetsOf covers the years from 1970 to the next one.
func offsetsOf(zone *time.Location) (offsets []zoneOffset) {
	end := time.Now().AddDate(2, 0, 0)
	for since := time.Unix(0, 0).In(zone); !since.IsZero() && since.Before(end); {
		name, seconds := since.Zone()
		offsets = append(offsets, zoneOffset{since.Unix(), seconds, name})
		// On the last day of a leap year, ZoneBounds may return an end that is not later.
		_, since = since.Add(24 * time.Hour).ZoneBounds()
	}
	return offsets
}
