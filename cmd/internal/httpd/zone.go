package httpd

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
)

// A zoneOffset is the distance of a time zone from UTC. It applies from Since until the next zoneOffset of the list.
type zoneOffset struct {
	Since   int64  `json:"since"`   // Unix time
	Seconds int    `json:"seconds"` // east of UTC
	Name    string `json:"name"`    // such as EDT
}

// serveZone serves the node's time zone as a JavaScript module, so that the console shows the same times as the commands.
// It lists the offsets, because the zone may have no name that a browser knows.
func serveZone(zone *time.Location) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		text, _ := json.Marshal(map[string]any{"name": term.Zone{Location: zone}.String(), "offsets": offsetsOf(zone)}) // These types cannot fail.
		w.Header().Set("Content-Type", "text/javascript; charset=utf-8")
		fmt.Fprintf(w, "export default %s;\n", text)
	}
}

// offsetsOf lists the offsets from 1970 until two years from now. ZoneBounds returns the zero time after the last change.
func offsetsOf(zone *time.Location) (offsets []zoneOffset) {
	end := time.Now().AddDate(2, 0, 0)
	for since := time.Unix(0, 0).In(zone); !since.IsZero() && since.Before(end); {
		name, seconds := since.Zone()
		offsets = append(offsets, zoneOffset{since.Unix(), seconds, name})
		// On the last day of a leap year, ZoneBounds may return an end that is not later. Adding a day prevents an endless loop.
		_, since = since.Add(24 * time.Hour).ZoneBounds()
	}
	return offsets
}
