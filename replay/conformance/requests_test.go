package conformance

import (
	"strings"
	"testing"

	"github.com/moldtape/moldtape/replay"
)

func TestASilentConnectionIsReportedButIsNoRequest(t *testing.T) {
	l := requestLog{windows: Windows{replay.NewRetransmitWindow(new(replay.Stream))}}
	l.requestHook(Request{Refusal: "no message in time", IsSilence: true})
	count, _ := l.refresh()
	if text := l.summary(); count != 0 || !strings.Contains(text, "sent no request") || !strings.Contains(text, "no message in time") {
		t.Errorf("%d requests: %s", count, text)
	}
}
