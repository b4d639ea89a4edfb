package httpd

import (
	"bufio"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/cmd/internal/web"
)

func TestViewersLeaveRoomForMonitoring(t *testing.T) {
	if busy := 2*web.MaxRequests + maxFullLists; busy >= maxConns {
		t.Fatalf("the console can occupy %d of %d connections", busy, maxConns)
	}
	url := serve(t, Config{Describe: always(capturing(sample("a", 0)))})
	for i := range 2 * web.MaxRequests {
		resp, err := http.Get(url + "/events")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		line, _ := bufio.NewReader(resp.Body).ReadString('\n')
		var d Document
		err = json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &d)
		if i < web.MaxRequests && (err != nil || len(d.Captured) != 1) || i >= web.MaxRequests && resp.StatusCode != http.StatusServiceUnavailable {
			t.Fatalf("viewer %d: %s %s", i, resp.Status, line)
		}
	}
	for _, path := range []string{"/healthz", "/metrics", "/", "/recordings", "/timeline?recording=c/S"} {
		if resp, text := do(t, "GET", url+path, nil); resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s %s", path, resp.Status, text)
		}
	}
}
