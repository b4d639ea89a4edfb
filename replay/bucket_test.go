package replay

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	"github.com/moldtape/moldtape/store/span"
)

const plainURL = "s3://" + s3test.Plain

var noon = time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)

// uploadChannels uploads two segments of each channel. The second one begins after an hour, and each channel lags by 1 ms more.
func uploadChannels(t *testing.T, channels int) (names []string) {
	a, err := bucket.OpenWriter(t.TempDir(), bucket.Options{Batch: true, URL: plainURL})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	for i := range channels {
		names = append(names, fmt.Sprintf("c%d/S%d", i, i))
	}
	const messages = 2000 // of a segment; this is more than a reader looks back
	for segment := range 2 {
		for i, name := range names {
			ref, _ := store.ParseRef(name)
			r, err := a.Record(ref)
			for n := 0; n < messages && err == nil; n++ {
				at := moldcast.StampOf(noon.Add(time.Duration(segment)*time.Hour + time.Duration(i+n)*time.Millisecond))
				one := moldcast.MessagesOf(moldcast.AppendMessage(nil, []byte(name)), 1)
				_, err = r.Append(moldcast.Piece{First: moldcast.Seq(segment*messages + n + 1), Msgs: one, Time: at, Arrival: at})
			}
			if err != nil {
				t.Fatal(err)
			}
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(a.Seal(t.Context(), nil), bucket.Upload(t.Context(), a, nil)); err != nil {
			t.Fatal(err)
		}
	}
	return names
}

func TestAReplayRequestsOnlyItsFirstSegmentsAndAllAtOnce(t *testing.T) {
	const channels = 12
	s := s3test.Start(t)
	for _, variable := range s.Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	sessions := uploadChannels(t, channels)
	for _, names := range [][]string{{noon.Format(time.DateOnly)}, sessions} {
		// No segment is returned until one of each channel was requested.
		var requested atomic.Int64
		allRequested, release := context.WithTimeout(t.Context(), time.Minute)
		defer release()
		s.Intercept(func(r s3test.Request) s3test.Fate {
			if r.Is(http.MethodGet, ".sst") {
				if requested.Add(1) == channels {
					release()
				}
				<-allRequested.Done()
			}
			return s3test.Pass
		})
		first, last := prepareReplay(t, names).Span()
		if errors.Is(allRequested.Err(), context.DeadlineExceeded) {
			t.Errorf("%v: the requests have waited for each other", names)
		}
		if got := requested.Load(); got != channels+1 {
			t.Errorf("%v: %d requests for segments, want the first of each channel, and the one that ends last", names, got)
		}
		if want := noon.Add(time.Hour + (channels-1+1999)*time.Millisecond); !first.Equal(noon) || !last.Equal(want) {
			t.Errorf("%v: the replay lasts from %v to %v, want %v to %v", names, first, last, noon, want)
		}
	}
}

func prepareReplay(t *testing.T, names []string) *Player {
	a, err := bucket.Open(plainURL, bucket.Options{Names: names})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	spans, err := span.Named(a, span.Request{Names: names, Now: noon.AddDate(0, 0, 1), Check: store.OwnLines})
	if err != nil {
		t.Fatal(err)
	}
	var cfg Config
	for _, part := range spans {
		stream := StreamOf(part)
		stream.Sender = new(keep)
		cfg.Streams = append(cfg.Streams, stream)
	}
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return p
}
