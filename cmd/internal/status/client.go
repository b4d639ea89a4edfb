// Package status fetches the status of a running node and prints it as tables.
package status

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

const (
	maxDocument = 64 << 20
	gapPatience = time.Second // A younger gap is normal on a lossy line.
)

// A Client fetches the status of one node. It uses no proxy and follows no redirect.
type Client struct {
	url    *url.URL
	header http.Header
	http   http.Client
}

// NewClient returns a client for a HOST:PORT or a URL. Without one, it takes the key http.
// With all, the status lists all recordings. The error is of type config.Faults.
func NewClient(cfg *config.Config, addr string, all bool) (*Client, error) {
	u, err := nodeURL(cfg, cmp.Or(addr, string(cfg.HTTP)))
	if err != nil {
		return nil, config.Faults{{Text: err.Error()}}
	}
	u.Path = "/status"
	if all {
		u.RawQuery = "all"
	}
	header, trust, err := cfg.HTTPClient(u)
	if err != nil {
		return nil, err
	}
	return &Client{u, header, http.Client{
		Timeout:       10 * time.Second,
		Transport:     &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// nodeURL does not repeat addr in an error, because it may have a password.
func nodeURL(cfg *config.Config, addr string) (*url.URL, error) {
	switch {
	case addr == "":
		return nil, errors.New("the address is missing; want HOST:PORT, such as 127.0.0.1:8080, or a --config file with the key http")
	case strings.Contains(addr, "://"):
	case cfg.HTTPCA != "" || httpd.DemandsTLS(cfg.HTTPConfig):
		addr = "https://" + addr
	default:
		addr = "http://" + addr
	}
	wrong := errors.New("the address is wrong; want HOST:PORT, http://HOST:PORT or https://HOST[:PORT]")
	u, err := url.Parse(strings.TrimSuffix(addr, "/"))
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Path+u.RawQuery+u.Fragment != "" {
		return nil, wrong
	}
	host, port := u.Hostname(), u.Port()
	if host == "" || net.ParseIP(host).IsUnspecified() && u.Scheme == "https" { // No certificate names 0.0.0.0.
		host = "localhost"
	}
	if u.Scheme == "https" {
		port = cmp.Or(port, "443")
	}
	u.Host = net.JoinHostPort(host, port)
	if _, ok := config.ParsePeer(u.Host); !ok {
		return nil, wrong
	}
	return u, nil
}

// Addr returns the HOST:PORT of the node.
func (c *Client) Addr() string { return c.url.Host }

// Fetch returns the status and its JSON text. Of a replay, only the text is complete.
func (c *Client) Fetch(ctx context.Context) (d httpd.Document, text []byte, err error) {
	addr := c.Addr()
	request := &http.Request{Method: http.MethodGet, URL: c.url, Header: c.header}
	response, err := c.http.Do(request.WithContext(ctx))
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return d, nil, fmt.Errorf("%s is not trusted: %w; use a name of its certificate, and name its CA with --http-ca", addr, untrusted.Err)
	} else if err != nil {
		// The outer error only repeats the URL.
		return d, nil, fmt.Errorf("%s does not answer: %w; check that the node runs with --http", addr, errors.Unwrap(err))
	}
	defer response.Body.Close()
	text, err = io.ReadAll(io.LimitReader(response.Body, maxDocument))
	switch {
	case response.StatusCode == http.StatusBadRequest && c.url.Scheme == "http":
		err = fmt.Errorf("%s answers with HTTP status 400; if it uses TLS, write https://%[1]s", addr)
	case err != nil:
		err = fmt.Errorf("the answer of %s is incomplete: %w", addr, err)
	case response.StatusCode == http.StatusServiceUnavailable:
		err = fmt.Errorf("%s is not working: %.200s", addr, strings.TrimSpace(string(text)))
	case response.StatusCode == http.StatusUnauthorized, response.StatusCode == http.StatusForbidden:
		err = fmt.Errorf("%s refuses the request: %.200s", addr, strings.TrimSpace(string(text)))
	case response.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s is not a moldtape node: it answers with HTTP status %d", addr, response.StatusCode)
	case json.Unmarshal(text, &d) != nil || d.State == "":
		err = fmt.Errorf("%s is not a moldtape node: its answer is not a status", addr)
	}
	return d, text, err
}

// Check returns an error that names the first degraded channels, if there are any.
func Check(d httpd.Document) error {
	if problems := problemsOf(d); len(problems) > 0 {
		return errors.New("the node is degraded: " + term.Plain(term.Some(problems)))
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
			isUnsound := isFlawed(s.Verdict) && !s.Stranger
			if s.Fault != "" || isUnsound {
				damaged = append(damaged, takeName(s.Session, s.Take))
			}
		}
		add(c.Channel, damaged)
	}
	if d.Omitted.Flawed > 0 {
		problems = append(problems, term.Count(d.Omitted.Flawed, "older recording"))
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
		if isFlawed(s.Verdict) && s.Lost == 0 {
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
