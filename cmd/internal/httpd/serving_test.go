package httpd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
)

func TestRetransmitNodeReportsServedSessions(t *testing.T) {
	at := time.Unix(1_700_000_000, 5).UTC()
	served := []retransmit.ServedChannel{
		{Channel: "a", State: "ok", Sessions: []retransmit.ServedSession{
			{Session: "OLD", Take: 1, State: "ended", FirstSeq: 1, NextSeq: 9, DurableSeq: 9, HeadSeq: 9, Messages: 8, Segments: 1, LastTime: &at},
			{Session: "NEW%01", Take: 2, State: "live", FirstSeq: 1, NextSeq: 90, DurableSeq: 90, HeadSeq: 100, Messages: 98, Holes: 1, Segments: 3, LastTime: &at},
		}},
		{Channel: "b", State: "degraded", Sessions: []retransmit.ServedSession{{Session: "BAD", Take: 1, State: "stopped", Fault: "a segment is missing"}}},
	}
	url := serve(t, Config{Describe: always(Document{Role: RoleRetransmit, Served: served, Requests: &retransmit.Report{Requests: 7}})})
	_, body := get(t, url+"/status")
	var doc Document
	if err := json.Unmarshal([]byte(body), &doc); err != nil {
		t.Fatal(err)
	}
	if doc.Role != "retransmit" || doc.State != "degraded" || doc.Requests.Requests != 7 || len(doc.Served) != 2 || *doc.Served[0].Sessions[0].LastTime != at {
		t.Errorf("%s", body)
	}
	if x := doc.Served[0].Sessions[1]; x.Session != "NEW%01" || x.HeadSeq != 100 || x.Holes != 1 {
		t.Errorf("%+v", x)
	}
	if strings.Contains(body, "gaps_opened") || strings.Contains(body, "streams") {
		t.Errorf("it has fields of a capture: %s", body)
	}

	all := scrape(t, url)
	for _, c := range []struct {
		name   string
		labels []string
		want   float64
	}{
		{"archive_up", nil, 1},
		{"up", []string{"channel=a"}, 1},
		{"up", []string{"channel=b"}, 0},
	} {
		if m := value(t, all, "moldtape_"+c.name, c.labels...); m.GetGauge().GetValue() != c.want {
			t.Errorf("%s %v: %v, want %v", c.name, c.labels, m, c.want)
		}
	}
}

func TestScanOfAChannelIncludesItsUnits(t *testing.T) {
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	w, err := a.Record(store.Ref{Channel: "bzx.1", Session: moldcast.Session([]byte("261225.1  ")), Take: 1})
	if err != nil {
		t.Fatal(err)
	}
	w.SetFeed(moldcast.Feed{Name: "cboe-pitch", Unit: 1})
	now := moldcast.StampOf(time.Now())
	for _, q := range []moldcast.Seq{1, 9} {
		if _, err := w.Append(moldcast.Piece{First: q, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: now, Arrival: now}); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	var s archiveMonitor
	s.run(a, []string{"bzx"})
	if got := s.published().counts["bzx.1"]; got == nil || got.missing != 7 || got.verdicts[store.Incomplete] != 1 {
		t.Errorf("%+v", got)
	}
}

func TestStatusIsBoundedAndHidesNoFault(t *testing.T) {
	sessions := []retransmit.ServedSession{{Session: "BAD", Verdict: store.Incomplete}, {Session: "LIVE", State: store.Live, Verdict: store.Intact}}
	for i := range 5000 {
		sessions = append(sessions, retransmit.ServedSession{Session: fmt.Sprint("S", i), Verdict: store.Intact, Pruned: i < 3000})
	}
	url := serve(t, Config{Describe: always(Document{Role: RoleRetransmit, Served: []retransmit.ServedChannel{{Sessions: sessions}}})})
	_, body := get(t, url+"/status")
	for _, want := range []string{"BAD", "LIVE", "S4999", `"omitted":{"pruned":3000,"older":1990,"flawed":0}`} {
		if len(body) > 4000 || !strings.Contains(body, want) {
			t.Errorf("want %s in few bytes: %.4000s", want, body)
		}
	}
	if _, all := get(t, url+"/status?all"); strings.Count(all, `"session"`) != len(sessions) {
		t.Errorf("%.1000s", all)
	}
}

// recordYears writes one take a year, from 2001 on, and returns their names.
func recordYears(t *testing.T, dir string, sessions ...string) (refs []store.Ref) {
	t.Helper()
	a, err := store.OpenWriter(dir, store.Options{Batch: true})
	if err != nil {
		t.Fatal(err)
	}
	for year, name := range sessions {
		w, err := a.RecordNew("c", moldcast.Session(fmt.Appendf(nil, "%-10s", name)))
		if err != nil {
			t.Fatal(err)
		}
		at := moldcast.StampOf(time.Date(2001+year, 1, 1, 0, 0, 0, 0, time.UTC))
		_, err = w.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at, Arrival: at})
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		refs = append(refs, w.Ref())
	}
	if err := errors.Join(a.Seal(t.Context(), nil), a.Close()); err != nil {
		t.Fatal(err)
	}
	return refs
}

// damageSegment damages the segment of a recording, and keeps its size.
func damageSegment(t *testing.T, dir string, ref store.Ref) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(dir, ref.Dir(), "*.sst"))
	data, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	clear(data[:len(data)/2])
	if err := errors.Join(os.Remove(files[0]), os.WriteFile(files[0], data, 0o644)); err != nil {
		t.Fatal(err)
	}
}

// The finding is only in the memory of the server, so neither a refresh nor a scan may forget it.
func TestDamageThatAServerReadsRaisesItsAlertAtAnyAge(t *testing.T) {
	for i, name := range []string{"an earlier take", "an old session", "a later session", "the newest session"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			ref := recordYears(t, dir, "OLD", "OLD", "LATER", "NEWEST")[i]
			damageSegment(t, dir, ref)
			a, err := store.Open(dir, store.Options{})
			if err != nil {
				t.Fatal(err)
			}
			defer a.Close()
			catalog := retransmit.NewCatalog(a, nil, slog.New(slog.DiscardHandler))
			if err := a.Resident().Update(); err != nil {
				t.Fatal(err)
			}
			catalog.Load(ref.Session)
			if state := catalog.Report()[0].State; state != retransmit.ServedOK {
				t.Fatalf("the channel is %s before the read", state)
			}
			if _, n, _ := (store.Recordings{Views: a.Resident().Views()}).View(ref).Append(nil, 1, 1, 1000, true); n != 0 {
				t.Fatal("a damaged message was read")
			}
			// A node that captures has only these figures.
			var s archiveMonitor
			s.run(a, nil)
			if got := s.published().counts["c"]; got == nil || got.missing != 1 || got.verdicts[store.Incomplete] != 1 {
				t.Errorf("the scan has found %+v", got)
			}
			if err := a.Resident().Update(); err != nil {
				t.Fatal(err)
			}
			url := serve(t, Config{Describe: func(context.Context) (Document, error) {
				return Document{Role: RoleRetransmit, Served: catalog.Report()}, nil
			}})
			if _, body := get(t, url+"/status"); !strings.HasPrefix(body, `{"state":"degraded"`) || !strings.Contains(body, "moldtape verify") {
				t.Errorf("status: %s", body)
			}
			all := scrape(t, url)
			up := value(t, all, "moldtape_up", "channel=c").GetGauge().GetValue()
			archiveUp := value(t, all, "moldtape_archive_up").GetGauge().GetValue()
			if up != 0 || archiveUp != 1 {
				t.Errorf("up is %v and archive_up %v, so MoldtapeArchiveDamaged does not fire", up, archiveUp)
			}
		})
	}
}
