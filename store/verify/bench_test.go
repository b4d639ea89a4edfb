package verify_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

// BenchmarkOneRecording measures what the history of other recordings adds to a verification.
// Each day has 24 journals, and each journal has a part of 64 channels.
func BenchmarkOneRecording(b *testing.B) {
	for _, days := range []int{0, 365} {
		b.Run(fmt.Sprint(days, "_days"), func(b *testing.B) {
			dir := b.TempDir()
			a := Must(store.OpenWriter(dir, store.Options{Batch: true}))
			AddSegment(a, Day1, 1, 1001)
			Check(a.Close())
			addHistory(dir, days)
			for b.Loop() {
				a := Must(store.Open(dir, store.Options{}))
				report := Must(verify.Run(Ctx, a, []store.Ref{Must(a.Find("DAY1"))}, nil))
				Equal(b, "verdict", report.Verdict, store.Intact)
				Check(a.Close())
			}
		})
	}
}

// addHistory adds the lines of the audit log and the directories, but no segments.
func addHistory(dir string, days int) {
	file := filepath.Join(dir, disk.AuditFile)
	log := Must(os.ReadFile(file))
	prev := history.HashOf(lastLine(log))
	for hour := range 24 * days {
		at := Stamp(1).Time().Add(time.Duration(hour) * time.Hour)
		opened := history.AuditEntry{Time: at, Event: history.AuditOpened, File: disk.JournalName(uint64(hour + 2))}
		sealed := opened
		sealed.Event = history.AuditSealed
		for channel := range 64 {
			ref := Named(fmt.Sprint("channel", channel), fmt.Sprintf("%010d", hour/24))
			Check(os.MkdirAll(filepath.Join(dir, ref.Dir()), 0o755))
			bounds := ledger.TimedRange{First: 1e8, Next: 2e8, From: Stamp(1), To: Stamp(2)}
			opened.Recordings = append(opened.Recordings, history.Listed{Session: ref.String()})
			sealed.Recordings = append(sealed.Recordings, history.Listed{Session: ref.String(), SHA256: prev, Bounds: bounds})
		}
		for _, e := range []history.AuditEntry{opened, sealed} {
			line := Must(history.Line(prev, e))
			prev = history.HashOf(line)
			log = append(append(log, line...), '\n')
		}
	}
	Check(os.WriteFile(file, log, 0o644))
}

func lastLine(log []byte) []byte {
	log = bytes.TrimSuffix(log, []byte("\n"))
	return log[bytes.LastIndexByte(log, '\n')+1:]
}
