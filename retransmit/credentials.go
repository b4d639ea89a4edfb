package retransmit

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// This file reads the files with logins and TLS certificates, for servers and clients. It also has StreamClient, which uses
// them to connect to a recovery stream: a SoupBinTCP connection on which another node sends its stored messages. The
// server's list of users is in users.go.

// These are the sizes of the fields in a SoupBinTCP login. A login is sent in clear text, so only TLS protects it.
const (
	maxUser     = 6
	maxPassword = 10
)

const dialTimeout = 5 * time.Second // includes the TLS handshake

// ClientFiles configures a StreamClient.
type ClientFiles struct {
	Login string // the file with the line USER:PASSWORD; without one, the login is blank
	TLS   bool
	CA    string // PEM certificates that replace those of the system; implies TLS

	Host mcast.Host // opens the connections; default mcast.System
}

// StreamClient dials recovery streams. It is safe for concurrent use.
type StreamClient struct {
	User, Password string
	tls            *tls.Config
	host           mcast.Host
}

// Open reads the login and the certificates, and returns a client that uses them.
func (f ClientFiles) Open() (c *StreamClient, err error) {
	c = &StreamClient{host: mcast.HostOrSystem(f.Host)}
	if f.Login != "" {
		c.User, c.Password, err = ReadLogin(f.Login, checkClientLogin)
		if err != nil {
			return nil, err
		}
	}
	if f.TLS || f.CA != "" {
		c.tls, err = ClientTLS(f.CA)
		if err != nil {
			return nil, err
		}
	}
	return c, nil
}

// ReadLogin reads a client's login file. The function check has the rules of a protocol, and may be nil.
func ReadLogin(file string, check func(user, password string) error) (user, password string, err error) {
	found := false
	err = readLines(file, "the line USER:PASSWORD", func(line string) error {
		if found {
			return errors.New("the file has more than one line; want USER:PASSWORD")
		}
		user, password, found = strings.Cut(line, ":")
		switch {
		case !found:
			return errors.New("want USER:PASSWORD")
		case check != nil:
			return check(user, password)
		}
		return nil
	})
	return user, password, err
}

// ReadVenueLogins reads the logins of a venue's protocol. There is at least one.
func ReadVenueLogins(feed, file string) (logins []recovery.Login, err error) {
	err = readLines(file, "a login on each line", func(line string) error {
		login, err := recovery.ParseLogin(feed, line)
		logins = append(logins, login)
		return err
	})
	return logins, err
}

// ClientTLS trusts only the PEM certificates in the file ca. Without a name, it trusts those of the system.
func ClientTLS(ca string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca == "" {
		return c, nil
	}
	pem, err := os.ReadFile(ca)
	if err != nil {
		return nil, err
	}
	c.RootCAs = x509.NewCertPool()
	if !c.RootCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s holds no certificate; want PEM", ca)
	}
	return c, nil
}

// Dial connects to the recovery stream at HOST:PORT. With TLS, the certificate
// must be valid for HOST.
func (c *StreamClient) Dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := c.host.DialStream(ctx, "tcp", addr)
	if err != nil || c.tls == nil {
		return conn, err
	}
	config := c.tls.Clone()
	config.ServerName, _, _ = net.SplitHostPort(addr) // The dial has checked the form.
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return secure, nil
}

// ServerTLS reads the PEM certificate and key of a server. It returns nil if both names are empty.
func ServerTLS(cert, key string) (*tls.Config, error) {
	if cert == "" && key == "" {
		return nil, nil
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}, nil
}

// checkClientLogin is checkLogin, but also refuses the user name with which a client requests a snapshot.
func checkClientLogin(user, password string) error {
	if user == soup.SnapshotUser {
		return fmt.Errorf("user %q is reserved for requests of snapshots", user)
	}
	return checkLogin(user, password)
}

// checkLogin returns an error if SoupBinTCP cannot carry the login.
func checkLogin(user, password string) error {
	switch {
	case user == "" || len(user) > maxUser:
		return fmt.Errorf("the user has %d characters; want 1 to %d", len(user), maxUser) // The user is not shown, because it may be a password.
	case len(password) > maxPassword:
		return fmt.Errorf("the password has %d characters; want at most %d", len(password), maxPassword)
	case strings.HasSuffix(user, soup.SnapshotMark):
		return fmt.Errorf("user %q: a %s at the end requests a snapshot; want a name without it", user, soup.SnapshotMark)
	case strings.ContainsFunc(user+password, func(c rune) bool { return c <= ' ' || c > '~' }):
		return errors.New("user and password: want ASCII without spaces")
	}
	return nil
}

// readLines calls parse for each line of a file of logins, and adds the place to its errors.
// It skips empty lines, and those that begin with #. At least one line must remain. want describes the expected content, for
// the errors.
func readLines(file, want string, parse func(line string) error) error {
	data, err := os.ReadFile(file)
	if err != nil && strings.Contains(file, ":") { // The name may be the login itself, which must not be shown.
		return fmt.Errorf("%w; want the name of a file with %s", errors.Unwrap(err), want)
	}
	if err != nil {
		return err
	}
	isEmpty := true
	for i, line := range strings.Split(string(data), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		if err := parse(line); err != nil {
			return fmt.Errorf("%s:%d: %w", file, i+1, err)
		}
		isEmpty = false
	}
	if isEmpty {
		return fmt.Errorf("%s is empty; want %s", file, want)
	}
	return nil
}
