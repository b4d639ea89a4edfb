// Package status fetches the status of a running node and prints it as tables.
package status

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

const (
	maxDocument = 64 << 20
	gapPatience = time.Second // A younger gap is normal on a lossy line.
)

// client uses no proxy and follows no redirect.
var client = http.Client{
	Timeout:       10 * time.Second,
	Transport:     &http.Transport{DisableKeepAlives: true},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// Fetch returns the status of the node at HOST:PORT, and its JSON text. Of a
// replay, only the text is complete.
func Fetch(ctx context.Context, addr string) (d httpd.Document, text []byte, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/status", nil)
	if err != nil {
		return d, nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		// The outer error only repeats the URL.
		return d, nil, fmt.Errorf("%s does not answer: %w; check that the node runs with --http", addr, errors.Unwrap(err))
	}
	defer response.Body.Close()
	text, err = io.ReadAll(io.LimitReader(response.Body, maxDocument))
	switch {
	case err != nil:
		err = fmt.Errorf("the answer of %s is incomplete: %w", addr, err)
	case response.StatusCode == http.StatusServiceUnavailable:
		err = fmt.Errorf("%s is not working: %.200s", addr, plain(strings.TrimSpace(string(text))))
	case response.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s is not a moldtape node: it answers with HTTP status %d", addr, response.StatusCode)
	case json.Unmarshal(text, &d) != nil || d.State == "":
		err = fmt.Errorf("%s is not a moldtape node: its answer is not a status", addr)
	}
	return d, text, err
}

// Check returns an error that names the degraded channels, if there are any.
func Check(d httpd.Document) error {
	if problems := problemsOf(d); len(problems) > 0 {
		return errors.New("the node is degraded: " + plain(strings.Join(problems, "; ")))
	}
	return nil
}

func problemsOf(d httpd.Document) (problems []string) {
	if d.Error != "" {
		problems = append(problems, d.Error)
	}
	add := func(channel string, reasons []string) {
		if len(reasons) > 0 {
			problems = append(problems, channel+" ("+strings.Join(reasons, ", ")+")")
		}
	}
	for _, c := range d.Captured {
		add(c.Channel, reasonsOf(c, d.Time))
	}
	for _, c := range d.Served {
		var damaged []string
		for _, s := range c.Sessions {
			if s.Fault != "" || s.Verdict != "" && !s.Verdict.Sound() {
				damaged = append(damaged, takeName(s.Session, s.Take))
			}
		}
		add(c.Channel, damaged)
	}
	return problems
}

func reasonsOf(c capture.Status, now time.Time) (reasons []string) {
	switch c.State {
	case capture.StateOK, capture.StateDegraded, capture.StateEnded, capture.StateStopped:
	case capture.StateFailed:
		reasons = append(reasons, "failed: "+c.Error)
	default: // A state of a later version must not count as healthy.
		reasons = append(reasons, fmt.Sprintf("unknown state %q", c.State))
	}
	for _, r := range c.Reasons {
		if r.Reason != capture.ReasonGap || now.Sub(r.Since) >= gapPatience {
			reasons = append(reasons, r.Reason)
		}
	}
	if lost := lostIn(c); lost > 0 {
		reasons = append(reasons, term.Count(lost, "message")+" lost")
	}
	for _, s := range c.Sessions {
		if s.Verdict != "" && !s.Verdict.Sound() && s.Lost == 0 {
			reasons = append(reasons, fmt.Sprintf("%s is %s", takeName(s.Session.String(), s.Take), s.Verdict))
		}
	}
	return reasons
}

// lostIn counts the messages that the sessions of c still lack. Unlike the counter
// of lost messages, it falls after a repair.
func lostIn(c capture.Status) (lost uint64) {
	for _, s := range c.Sessions {
		lost += s.Lost
	}
	return lost
}
