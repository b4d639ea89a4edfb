package httpd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/snapshot"
)

// Only a few transfers run at one time, and a slow one loses its place.
const (
	maxUploads   = 2
	maxDownloads = 4
	minRate      = 64 << 10         // average bytes per second
	rateGrace    = 10 * time.Second // before minRate applies
)

var (
	errSeq       = errors.New("seq: want a sequence number, 1..18446744073709551614")
	errUpload    = errors.New("the upload is incomplete")
	errNoUploads = errors.New("this node accepts no snapshots; a capture accepts them if snapshot_max is set")
)

// A snapshotHandler returns an error only if it has not begun its answer.
type snapshotHandler func(w http.ResponseWriter, r *http.Request, v *store.View) error

// transfer takes one of the places, finds the recording and calls handle.
func (s *server) transfer(places chan struct{}, handle snapshotHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		select {
		case places <- struct{}{}:
			defer func() { <-places }()
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many snapshots are being transferred; try again later", http.StatusServiceUnavailable)
			return
		}
		v, err := s.findServed(r.PathValue("channel") + "/" + r.PathValue("session"))
		if err == nil {
			err = handle(w, r, v)
		}
		if err != nil {
			http.Error(w, err.Error(), statusCodeOf(err))
		}
	}
}

// findServed finds a recording in one of the channels that the node serves.
func (s *server) findServed(name string) (*store.View, error) {
	ref, err := when.Find(s.Archive, name)
	if err != nil {
		return nil, err
	}
	v, err := s.Archive.View(ref)
	if err != nil {
		return nil, err
	}
	if len(s.Channels) > 0 && !slices.ContainsFunc(s.Channels, v.InChannel) {
		return nil, fmt.Errorf("%w: channel %s is not served here", store.ErrNotFound, ref.Channel)
	}
	return v, nil
}

func statusCodeOf(err error) int {
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, errNoUploads):
		return http.StatusForbidden
	case errors.Is(err, store.ErrNotFound), errors.Is(err, snapshot.ErrNone):
		return http.StatusNotFound
	case errors.Is(err, errSeq), errors.Is(err, errUpload), errors.Is(err, snapshot.ErrSeq), errors.Is(err, store.ErrAmbiguous):
		return http.StatusBadRequest
	case errors.Is(err, snapshot.ErrExists):
		return http.StatusConflict
	case errors.Is(err, snapshot.ErrPruned):
		return http.StatusGone
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, store.ErrDiskFull):
		return http.StatusInsufficientStorage
	}
	return http.StatusInternalServerError
}

// deadline returns when the next read or write of a transfer must end. That is
// after timeout, or earlier if the average rate would fall below minRate.
func deadline(began time.Time, bytes int64, timeout time.Duration) time.Time {
	earned := rateGrace + time.Duration(bytes/minRate)*time.Second
	return time.Now().Add(min(timeout, earned-time.Since(began)))
}

// An upload is a request body with a deadline that moves as bytes arrive.
type upload struct {
	body    io.Reader
	control *http.ResponseController
	began   time.Time
	slack   time.Duration
	bytes   int64
}

func (u *upload) Read(buf []byte) (int, error) {
	_ = u.control.SetReadDeadline(deadline(u.began, u.bytes, readTimeout).Add(u.slack))
	n, err := u.body.Read(buf)
	u.bytes += int64(n)
	if err != nil && err != io.EOF {
		err = fmt.Errorf("%w: %w", errUpload, err)
	}
	return n, err
}

func (s *server) putSnapshot(w http.ResponseWriter, r *http.Request, v *store.View) error {
	seq, ok := config.ParseSeq(r.URL.Query().Get("seq"))
	switch {
	case s.SnapshotMax <= 0:
		return errNoUploads
	case !ok:
		return errSeq
	case r.ContentLength > s.SnapshotMax:
		return fmt.Errorf("%w: it has %d bytes, and snapshot_max is %d", &http.MaxBytesError{Limit: s.SnapshotMax}, r.ContentLength, s.SnapshotMax)
	}
	body := &upload{body: http.MaxBytesReader(w, r.Body, s.SnapshotMax), control: http.NewResponseController(w), began: time.Now(), slack: s.uploadSlack}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	info, err := snapshot.Put(v, seq, body, "http from "+host)
	_ = body.control.SetWriteDeadline(time.Now().Add(writeTimeout)) // The first one may have passed during the upload.
	if err == nil {
		WriteJSON(w, http.StatusOK, struct {
			Session string `json:"session"`
			snapshot.Info
		}{v.Ref().String(), info})
	}
	return err
}

func (s *server) getSnapshot(w http.ResponseWriter, r *http.Request, v *store.View) error {
	seq, ok := config.ParseSeq(r.URL.Query().Get("seq"))
	if !ok && r.URL.Query().Has("seq") {
		return errSeq
	}
	stored, err := snapshot.Open(v, seq)
	if err != nil {
		return err
	}
	defer stored.Close()
	piece, err := stored.Next(nil)
	if err != nil && err != io.EOF {
		return err
	}
	info, header := stored.Info(), w.Header()
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Content-Length", strconv.FormatUint(info.Bytes, 10))
	header.Set("Moldtape-Seq", strconv.FormatUint(uint64(info.Seq), 10))
	header.Set("Moldtape-Sha256", info.Sum)
	for began, sent := time.Now(), int64(0); err == nil; {
		sent += int64(len(piece))
		_ = http.NewResponseController(w).SetWriteDeadline(deadline(began, sent, writeTimeout))
		_, err = w.Write(piece)
		if err == nil {
			piece, err = stored.Next(piece[:0])
		}
	}
	return nil // After a late error, the client sees a body that is shorter than Content-Length.
}

func (s *server) listSnapshots(w http.ResponseWriter, _ *http.Request, v *store.View) error {
	WriteJSON(w, http.StatusOK, snapshot.List(v))
	return nil
}
