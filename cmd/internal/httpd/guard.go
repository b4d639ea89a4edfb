package httpd

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"
)

const maxKnownLogins = 64

// anonymousKey marks the context of a request for /healthz that has skipped the checks of its address and password.
// A probe needs no login, but it then learns only whether the node works, and no name of a channel.
type anonymousKey struct{}

// isAnonymous reports whether a request may learn no more than the state of health.
func isAnonymous(r *http.Request) bool { return r.Context().Value(anonymousKey{}) != nil }

// messagesKey is a key of the context of a request. Its value is the result of guard.sharesMessages.
type messagesKey struct{}

// mayReadMessages reports whether a request may get messages, their books and pcaps.
func mayReadMessages(r *http.Request) bool { return r.Context().Value(messagesKey{}) == true }

// A guard decides whether a request reaches the handlers of a Port. It checks the host name and the client's
// address, and then passes the request to Prometheus' exporter-toolkit, which checks the password:
//
//	ServeHTTP → logIn → checkPassword (the toolkit) → serveLoggedIn → next
//
// It counts refusals and does not log them, so that nobody can fill the log.
type guard struct {
	*Port
	checkPassword http.Handler // It calls serveLoggedIn.
	next          http.Handler

	requests, newLogins *rate.Limiter
	known               *lru.Cache[loginSum, struct{}] // The toolkit has cached these logins, so they need no bcrypt.
}

// A loginSum is the hash of USER:PASSWORD, so that the cache holds no password.
type loginSum [sha256.Size]byte

func newGuard(p *Port, next http.Handler) *guard {
	known, _ := lru.New[loginSum, struct{}](maxKnownLogins) // It fails only for sizes below 1.
	return &guard{
		Port: p, next: next, known: known,
		requests: rate.NewLimiter(requestRate, requestRate), newLogins: rate.NewLimiter(newLoginRate, newLoginBurst),
	}
}

func (g *guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := g.requests.Wait(r.Context()); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	// A request for events or books may last all day. Enter registers its connection, so that a reload can close it
	// if the client's network is no longer allowed.
	if conn, ok := r.Context().Value(connKey{}).(net.Conn); ok && g.access().Enter(conn) {
		defer g.access().Leave(conn)
	}
	remote, _ := netip.ParseAddrPort(r.RemoteAddr) // An invalid address is in no network.
	client := remote.Addr()
	host := hostOf(r.Host)
	isAllowed := g.access().Allows(client)
	needsNoLogin := isAllowed && !g.Security.HasPasswords
	switch {
	case !g.isOwnName(host):
		g.refuse(w, http.StatusForbidden, fmt.Sprintf("the host name %.64q may belong to another site; use an IP address, or add it to http_hosts, as with --set http_hosts=%.64[1]s", host))
	case r.URL.Path == "/healthz" && !needsNoLogin:
		g.next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), anonymousKey{}, true)))
	case !isAllowed:
		g.refuse(w, http.StatusForbidden, fmt.Sprintf("%v is not in an allowed network; add it with --allow %[1]v, or to the key allow", client))
	case g.Security.admitsNobody: // The toolkit would read an empty list of users as "admit everybody".
		g.refuse(w, http.StatusUnauthorized, "the file http_config of this node admits nobody")
	default:
		g.logIn(w, r)
	}
}

// refuse also closes the connection, so that a refused client does not occupy one of the limited connections.
func (g *guard) refuse(w http.ResponseWriter, code int, reason string) {
	g.refused.Add(1)
	w.Header().Set("Connection", "close")
	http.Error(w, reason, code)
}

// logIn has the toolkit check the password. An unknown login costs a run of bcrypt, so these are limited to
// newLoginRate. Logins that have passed before do not wait, so guessed passwords cannot lock their users out.
func (g *guard) logIn(w http.ResponseWriter, r *http.Request) {
	login, hasLogin := loginOf(r)
	if hasLogin && !g.known.Contains(login) {
		waiting, cancel := context.WithTimeout(r.Context(), readTimeout)
		defer cancel()
		if err := g.newLogins.Wait(waiting); err != nil {
			g.refuse(w, http.StatusTooManyRequests, "too many passwords are being tried; try again later")
			return
		}
	}
	g.checkPassword.ServeHTTP(w, r)
	if w.Header().Get("WWW-Authenticate") != "" { // The toolkit has refused the login.
		g.refused.Add(1)
	}
}

// serveLoggedIn gets the requests that the toolkit has admitted.
func (g *guard) serveLoggedIn(w http.ResponseWriter, r *http.Request) {
	login, _ := loginOf(r)
	g.known.Add(login, struct{}{})
	g.next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), messagesKey{}, g.sharesMessages(r))))
}

// sharesMessages reports whether an admitted request may also read market data. That needs more than
// the status does, because the venue licenses its data.
func (g *guard) sharesMessages(r *http.Request) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	isFromOtherSite := site == "cross-site" || site == "same-site" // Another port of the host is the same site.
	isLocal := g.IsLocal && !isProxied(r)                          // IsLocal says that the port listens on loopback.
	// SharesMessages is set if the port has passwords, or the key http_messages allows it.
	return !isFromOtherSite && (g.SharesMessages || isLocal)
}

var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"}

// isProxied reports whether a request to a port on loopback shows that it comes from elsewhere.
// With its defaults, nginx adds no header and hides the client's Host, but it uses HTTP/1.0.
func isProxied(r *http.Request) bool {
	host := hostOf(r.Host)
	addr, _ := netip.ParseAddr(host) // A name is no loopback address.
	namesLoopback := host == "localhost" || addr.IsLoopback()
	hasProxyHeader := slices.ContainsFunc(proxyHeaders, func(name string) bool { return r.Header.Get(name) != "" })
	return !namesLoopback || hasProxyHeader || !r.ProtoAtLeast(1, 1)
}

func loginOf(r *http.Request) (_ loginSum, ok bool) {
	user, password, ok := r.BasicAuth()
	return sha256.Sum256([]byte(user + ":" + password)), ok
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
