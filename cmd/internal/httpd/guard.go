package httpd

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/admit"
)

const (
	requestCost = 50 * time.Microsecond

	// refusalTime slows guessing down, and hides whether a user exists.
	refusalTime = time.Second
)

// These are keys of the context of a request.
type (
	connKey     struct{}
	strangerKey struct{}
)

// isStranger reports whether a request may learn no more than the state of health.
func isStranger(r *http.Request) bool { return r.Context().Value(strangerKey{}) != nil }

// A guard checks the host name, the address and the password of each request.
// It counts refusals and does not log them, so nobody can fill the log.
type guard struct {
	*Port
	conns            *listener
	requests, hashes *budget
	next             http.Handler
}

func (g *guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := r.Context().Value(connKey{}).(*conn)
	isProbe := r.URL.Path == "/healthz"
	lane := c.client
	if isProbe || r.URL.Path == "/metrics" { // Monitoring may share its address with others.
		lane += r.URL.Path
	}
	if g.requests.pay(c.open, lane, requestCost) != nil {
		return // The connection is closed.
	}
	for name, value := range g.Security.headers {
		w.Header().Set(name, value)
	}
	isAllowed := admit.Allowed(g.Allow, c.addr)
	switch host := hostOf(r.Host); {
	case !g.isOwnName(host):
		g.refuse(w, http.StatusForbidden, fmt.Sprintf("the host name %.64q may belong to another site; use an IP address, or add it to http_hosts", host))
	case isProbe && (!isAllowed || g.Security.HasPasswords()):
		g.next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), strangerKey{}, true)))
	case !isAllowed:
		g.refuse(w, http.StatusForbidden, fmt.Sprintf("%v is not in an allowed network; add it with --allow", c.addr))
	case g.Security.HasPasswords() && !g.logIn(r, c):
		w.Header().Set("WWW-Authenticate", `Basic realm="moldtape", charset="UTF-8"`)
		g.refuse(w, http.StatusUnauthorized, "the password is missing or wrong; name a file with USER:PASSWORD in --http-login, or in the key http_login")
	default:
		g.conns.markAdmitted(c)
		g.next.ServeHTTP(w, r)
	}
}

func (g *guard) refuse(w http.ResponseWriter, code int, reason string) {
	g.refused.Add(1)
	http.Error(w, reason, code)
}

func (g *guard) logIn(r *http.Request, c *conn) bool {
	name, password, ok := r.BasicAuth()
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(r.Context(), writeTimeout)
	defer cancel()
	refuseAt := time.Now().Add(refusalTime)
	if u := g.Security.users[name]; u != nil && u.accepts(ctx, password, g.hashes, c.client+" "+name) {
		return true
	}
	_ = sleepUntil(c.open, refuseAt) // It ends early only if no answer can be sent.
	return false
}

// isOwnName stops DNS rebinding: a site can make its name resolve to this host, and
// a browser then lets its pages read our answers. No browser sends an empty name.
func (g *guard) isOwnName(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil || host == "" || host == "localhost" {
		return true
	}
	return slices.ContainsFunc(g.Hosts, func(own string) bool { return hostOf(own) == host })
}

func hostOf(addr string) string {
	return strings.ToLower(strings.TrimSuffix((&url.URL{Host: addr}).Hostname(), "."))
}
