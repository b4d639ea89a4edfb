package config

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"

	"github.com/moldtape/moldtape/retransmit"
)

// This file has the rules for the keys of a node's HTTP port, and how a client such as "moldtape status" logs in to it.

// HostName is a DNS name without a port.
type HostName string

func init() {
	valid := regexp.MustCompile(`^\w[\w.-]*$`)
	// This registers the parser of the type, with its placeholder in the help and the form that its errors demand.
	addKind("NAME", "a host name without a port, such as tape.example.com", func(s string) (HostName, bool) { return HostName(s), valid.MatchString(s) })
}

// SetHTTP sets the key http for a command whose flag --http does not set that key itself. Faults then name the flag.
func (c *Config) SetHTTP(addr Address) {
	c.HTTP = addr
	c.places["http"] = place{name: "--http"}
}

// HTTPClient returns what a client needs to reach the URL of a node. It removes a
// login from u, so u can be shown afterwards. The error is of type Faults.
func (c *Config) HTTPClient(u *url.URL) (header http.Header, trust *tls.Config, err error) {
	login := u.User
	u.User = nil
	if c.HTTPLogin != "" {
		if login != nil {
			return nil, nil, c.Wrong("http_login", errors.New("the URL has a login too; remove that one"))
		}
		user, password, err := retransmit.ReadLogin(c.HTTPLogin, nil) // The file has USER:PASSWORD; nil adds no rules for them.
		if err != nil {
			return nil, nil, c.Wrong("http_login", err)
		}
		login = url.UserPassword(user, password)
	}
	request := http.Request{Header: http.Header{}} // It is never sent, and only encodes the header.
	if login != nil {
		password, _ := login.Password()
		request.SetBasicAuth(login.Username(), password)
	}
	if c.HTTPCA != "" && u.Scheme != "https" && u.Scheme != "wss" {
		return nil, nil, c.Wrong("http_ca", fmt.Errorf("%s:// does not use TLS; want %[1]ss://", u.Scheme))
	}
	trust, err = retransmit.ClientTLS(c.HTTPCA)
	if err != nil {
		return nil, nil, c.Wrong("http_ca", err)
	}
	return request.Header, trust, nil
}

// IsLoopback reports whether only this host can reach a, as far as that needs no DNS.
func (a Address) IsLoopback() bool {
	host, _, _ := splitAddress(string(a))
	ip, _ := netip.ParseAddr(host)
	return ip.IsLoopback() || host == "localhost"
}
