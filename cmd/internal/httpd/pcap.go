package httpd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/userfile"
)

// This file serves /pcap, with which a user of the console downloads the packets of a short period.

// A pcap is complete in memory before its first byte is sent. So an error is never taken for a
// file, a cut download is shorter than its Content-Length, and a slow client does not hold console.look, which admits
// only one reader of messages at a time.
const (
	maxDownloads    = 2
	maxPcapBytes    = 64 << 20
	downloadTimeout = 2 * time.Minute
)

var errLargePcap = errors.New("the pcap is too large")

// servePcap sends the packets of the recording s.View between the times from and to of the URL. It writes no error itself: a
// returned refusal has the HTTP status for the answer.
func (c *console) servePcap(w http.ResponseWriter, r *http.Request, s span.Span) error {
	v := s.View
	if !mayReadMessages(r) { // Market data is licensed, so not every client that may see the status gets it.
		return refusal{errWithheld, http.StatusForbidden}
	}
	period, err := parseWindow(r.URL.Query())
	if err != nil {
		return err
	}
	if period.From.IsZero() || period.To.IsZero() {
		return badQueryf("from and to: want two times such as 2026-12-23T14:30:00Z")
	}
	// Memory outside of the heap costs a capture no garbage collection.
	fd, err := unix.MemfdCreate("pcap", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), "pcap")
	defer file.Close()
	part := c.partOf(v, period) // It has the name of the file, and the command that exports the same period.
	err = c.look(r.Context(), func(ctx context.Context) error {
		return writePcap(ctx, v, period, &boundedWriter{file, maxPcapBytes})
	})
	if errors.Is(err, errLargePcap) {
		return badQueryf("the pcap would have more than %d MiB; choose a shorter period, or run: %s", maxPcapBytes>>20, part.Commands(c.commander()).Pcap)
	}
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/vnd.tcpdump.pcap")
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": part.File}))
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(downloadTimeout)) // It replaces the timeout of the server.
	http.ServeContent(w, r, "", time.Time{}, file)
	return nil
}

// writePcap writes what `export --allow-holes` writes for the period, because its numbers show a hole. It refuses a doubt.
func writePcap(ctx context.Context, v *store.View, period report.Window, out io.Writer) error {
	seqs, err := span.SeqsOf(v, moldcast.StampOf(period.From), moldcast.StampOf(period.To))
	if err != nil {
		return err
	}
	if seqs.Empty() {
		return refusal{fmt.Errorf("%v has no message in this period", v.Ref()), http.StatusNotFound}
	}
	if err := inspect.CheckDoubts(v, seqs); err != nil {
		return refusal{fmt.Errorf("%v is in doubt in this period, which a pcap cannot show; `moldtape export --allow-holes` writes it anyway", v.Ref()), http.StatusConflict}
	}
	_, err = export.Export(ctx, v, export.Config{
		File: "-", Files: userfile.Rules{Stdout: out}, Format: capfile.Pcap, Range: seqs, AllowHoles: true, Progress: func(_, _ uint64) {},
		Since: moldcast.StampOf(period.From), Until: moldcast.StampOf(period.To),
	})
	return err
}

// A boundedWriter fails with errLargePcap when its room is used up.
type boundedWriter struct {
	out  io.Writer
	room int // bytes
}

func (w *boundedWriter) Write(b []byte) (int, error) {
	w.room -= len(b)
	if w.room < 0 {
		return 0, errLargePcap
	}
	return w.out.Write(b)
}
