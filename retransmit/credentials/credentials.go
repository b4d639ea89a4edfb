// Package credentials reads the logins and TLS certificates of recovery streams
// from files, for clients and for servers.
//
// A client's login file has one line, and a server's file has one line for each user:
//
//	USER:PASSWORD
//	USER:SALT:HASH   HASH is the SHA-256 of SALT followed by the password, in hexadecimal
//
// Empty lines and lines that begin with # are ignored. A user has 1 to 6 ASCII
// characters, and a password at most 10, both without spaces. SoupBinTCP sends them
// in clear text, so only TLS protects them.
package credentials

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/soup"
)

const (
	maxUser     = 6
	maxPassword = 10
	maxFile     = 16 << 20
	maxUsers    = 65536
	dialTimeout = 5 * time.Second // includes the TLS handshake
)

// ClientFiles configures a Client.
type ClientFiles struct {
	Login string // the login file; without one, the login is blank
	TLS   bool
	CA    string // PEM certificates that replace those of the system; implies TLS
}

// Client dials recovery streams. It is safe for concurrent use.
type Client struct {
	User, Password string
	tls            *tls.Config
}

// Open reads the files.
func (f ClientFiles) Open() (c *Client, err error) {
	c = &Client{}
	if f.Login != "" {
		c.User, c.Password, err = ReadLogin(f.Login, func(user, password string) error {
			if user == soup.SnapshotUser {
				return fmt.Errorf("user %q is reserved for requests of snapshots", user)
			}
			return checkLogin(user, password)
		})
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
func ReadLogin(name string, check func(user, password string) error) (user, password string, err error) {
	if _, err := os.Stat(name); err != nil && strings.Contains(name, ":") { // The name may be the login itself.
		return "", "", fmt.Errorf("%w; want the name of a file with the line USER:PASSWORD", errors.Unwrap(err))
	}
	found := false
	err = lines(name, func(line string) error {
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
	if err == nil && !found {
		err = fmt.Errorf("%s is empty; want USER:PASSWORD", name)
	}
	return user, password, err
}

// ClientTLS trusts only the PEM certificates in the file ca. Without a name, it trusts those of the system.
func ClientTLS(ca string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca == "" {
		return c, nil
	}
	pem, err := readFile(ca)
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
func (c *Client) Dial(ctx context.Context, addr string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: dialTimeout}
	if c.tls == nil {
		return dialer.DialContext(ctx, "tcp", addr)
	}
	conn, err := (&tls.Dialer{NetDialer: dialer, Config: c.tls}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return conn, nil
}

// ServerTLS reads the PEM certificate and key of a server. It returns nil if both names are empty.
func ServerTLS(cert, key string) (*tls.Config, error) {
	switch {
	case cert == "" && key == "":
		return nil, nil
	case cert == "" || key == "":
		return nil, errors.New("TLS needs both a certificate and its key")
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}, nil
}

// Users lists who may log in. It is safe for concurrent use.
type Users struct {
	byName map[string]secret
}

type secret struct {
	salt string
	hash [sha256.Size]byte
}

// ReadUsers reads a server's file of users.
func ReadUsers(name string) (*Users, error) {
	u := &Users{byName: map[string]secret{}}
	err := lines(name, func(line string) error {
		user, rest, _ := strings.Cut(line, ":")
		salt, hash, ok := strings.Cut(rest, ":")
		var s secret
		raw, err := hex.DecodeString(hash)
		switch {
		case !ok || err != nil || len(raw) != len(s.hash):
			return errors.New("want USER:SALT:HASH, where HASH is the SHA-256 of SALT and password in 64 hexadecimal digits")
		case salt == "":
			return errors.New("SALT is empty; want USER:SALT:HASH")
		case len(u.byName) == maxUsers:
			return fmt.Errorf("the file has more than %d users", maxUsers)
		}
		if err := checkLogin(user, ""); err != nil {
			return err
		}
		if _, twice := u.byName[user]; twice {
			return fmt.Errorf("user %q is listed twice", user)
		}
		s.salt = salt
		copy(s.hash[:], raw)
		u.byName[user] = s
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(u.byName) == 0 {
		return nil, fmt.Errorf("%s names no user; want lines USER:SALT:HASH", name)
	}
	return u, nil
}

// Allowed reports whether the password is the user's. Its duration does not
// reveal whether the user exists.
func (u *Users) Allowed(user, password string) bool {
	s, known := u.byName[user]
	if !known {
		s.salt = "nobody"
	}
	got := sha256.Sum256([]byte(s.salt + password))
	return subtle.ConstantTimeCompare(got[:], s.hash[:]) == 1 && known
}

// checkLogin returns an error if SoupBinTCP cannot carry the login.
func checkLogin(user, password string) error {
	switch {
	case user == "" || len(user) > maxUser:
		return fmt.Errorf("user %q: want 1 to %d characters", user, maxUser)
	case len(password) > maxPassword:
		return fmt.Errorf("the password has %d characters; want at most %d", len(password), maxPassword)
	}
	if strings.HasSuffix(user, soup.SnapshotMark) {
		return fmt.Errorf("user %q: a %s at the end requests a snapshot; want a name without it", user, soup.SnapshotMark)
	}
	for _, b := range []byte(user + password) {
		if b <= ' ' || b > '~' {
			return errors.New("user and password: want ASCII without spaces")
		}
	}
	return nil
}

// lines calls fn for each line that is not empty or a comment. It adds the place to errors.
func lines(name string, fn func(string) error) error {
	data, err := readFile(name)
	if err != nil {
		return err
	}
	sc := bufio.NewScanner(bytes.NewReader(data))
	n := 0
	for sc.Scan() {
		n++
		line := strings.TrimSpace(sc.Text())
		if line == "" || line[0] == '#' {
			continue
		}
		if err := fn(line); err != nil {
			return fmt.Errorf("%s:%d: %w", name, n, err)
		}
	}
	if err := sc.Err(); err != nil {
		return fmt.Errorf("%s:%d: %w", name, n+1, err)
	}
	return nil
}

func readFile(name string) ([]byte, error) {
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file", name)
	case info.Size() > maxFile:
		return nil, fmt.Errorf("%s is larger than %d bytes", name, maxFile)
	}
	return os.ReadFile(name)
}
