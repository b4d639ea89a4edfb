package cli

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

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
)

const maxDocument = 64 << 20 // the most bytes that are read of an answer

// A statusClient fetches /status from one node for "moldtape status". It may send a password, so it uses no proxy and
// follows no redirect. Its errors say what to check, because a user often runs it when something is wrong.
type statusClient struct {
	url    *url.URL
	header http.Header
	http   http.Client
}

// newStatusClient returns a client for a HOST:PORT or a URL. If addr is empty, it uses the configuration key http.
// With all, the status lists all recordings. The error is of type config.Faults.
func newStatusClient(cfg *config.Config, addr string, all bool) (*statusClient, error) {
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
	return &statusClient{u, header, http.Client{
		Timeout:       10 * time.Second,
		Transport:     &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// nodeURL turns HOST:PORT or a URL into the URL of a node. Its errors do not repeat addr, which may have a password.
func nodeURL(cfg *config.Config, addr string) (*url.URL, error) {
	switch {
	case addr == "":
		return nil, errors.New("the address is missing; want HOST:PORT, such as 127.0.0.1:8080, or a --config file with the key http")
	case strings.Contains(addr, "://"): // It has a scheme already.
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

// addr returns the HOST:PORT of the node.
func (c *statusClient) addr() string { return c.url.Host }

// fetch returns the status, and its JSON text. The status of a replay has fields that Document lacks, so the caller must decode
// those from the text.
func (c *statusClient) fetch(ctx context.Context) (d httpd.Document, text []byte, err error) {
	addr := c.addr()
	request := &http.Request{Method: http.MethodGet, URL: c.url, Header: c.header}
	response, err := c.http.Do(request.WithContext(ctx))
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return d, nil, fmt.Errorf("%s is not trusted: %w; use a name of its certificate, and name its CA with --http-ca", addr, untrusted.Err)
	} else if err != nil {
		// The outer error only repeats the URL.
		return d, nil, fmt.Errorf("%s does not answer: %w; check that the node runs, that it has the key http, and in its log that this port has opened", addr, errors.Unwrap(err))
	}
	defer response.Body.Close()
	text, err = io.ReadAll(io.LimitReader(response.Body, maxDocument))
	switch {
	case response.StatusCode == http.StatusBadRequest && c.url.Scheme == "http":
		err = fmt.Errorf("%s answers with HTTP status 400; if it uses TLS, write https://%[1]s", addr)
	case err != nil:
		err = fmt.Errorf("the answer of %s is incomplete: %w", addr, err)
	case response.StatusCode == http.StatusUnauthorized:
		err = fmt.Errorf("%s refuses the request: the password is missing or wrong; name a file with USER:PASSWORD in --http-login", addr)
	case response.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s answers with HTTP status %d: %.200s", addr, response.StatusCode, strings.TrimSpace(string(text)))
	case json.Unmarshal(text, &d) != nil || d.State == "":
		err = fmt.Errorf("%s is not a moldtape node: its answer is not a status", addr)
	case d.Health == nil && len(d.Captured) > 0: // Judge would find no problem, although the channels may have some.
		err = fmt.Errorf("the status of %s does not judge its health; upgrade that node", addr)
	case d.Health == nil: // A replay sends none.
		d.Judge()
	}
	return d, text, err
}
