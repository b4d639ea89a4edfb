package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/calendar"
)

// captureAfterIdleDays starts a capture whose channel got its hours three days ago, and has recorded nothing since then.
func captureAfterIdleDays(t *testing.T) (dir, addr string) {
	const week = "Mon-Sun 09:30-16:00 UTC"
	dir = t.TempDir()
	earlier := time.Now().UTC().AddDate(0, 0, -3)
	a, err := store.OpenWriter(filepath.Join(dir, "archive"), store.Options{Clock: func() time.Time { return earlier }})
	if err != nil {
		t.Fatal(err)
	}
	var c hours.Calendar
	err = c.Week.UnmarshalText([]byte(week))
	if err := errors.Join(err, calendar.StoreForCapture(a, map[string]hours.Calendar{"itch": c}, ""), a.Close()); err != nil {
		t.Fatal(err)
	}
	file := fmt.Sprintf("archive: archive\nhttp: 127.0.0.1:0\nchannels:\n  - {name: itch, lines: ['127.0.0.1:0'], hours: %s}\n", week)
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(file), 0o644); err != nil {
		t.Fatal(err)
	}

	return dir, Start(t, dir, "capture", "--config", "node.yaml").Event("ready")["http"].(string)
}

func TestStatusOfACaptureKeepsAMissedTradingDay(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir, addr := captureAfterIdleDays(t)
	WaitStatus(t, addr, func(map[string]any) bool {
		return strings.Contains(fmt.Sprint(Status(t, addr)["health"]), "hours_unproved")
	})
	if text := Run(t, dir, 1, "status", addr); !strings.Contains(text, "no recording within the trading hours") {
		t.Errorf("the status does not name the missed days:\n%s", text)
	}
}
