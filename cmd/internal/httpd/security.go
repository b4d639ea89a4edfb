package httpd

import (
	"context"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"time"

	toolkit "github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v2"
	"golang.org/x/crypto/bcrypt"
)

// Security is the content of a web configuration file of Prometheus. The zero value has
// neither TLS nor passwords.
//
// The exporter-toolkit defines the file and builds the TLS configuration. Its server is not
// used, because it parses the file for each request and runs bcrypt without a limit.
type Security struct {
	tls           *tls.Config
	handshakeCost time.Duration
	users         map[string]*user
	headers       map[string]string
}

// HasTLS reports whether clients must use TLS.
func (s Security) HasTLS() bool { return s.tls != nil }

// HasPasswords reports whether clients must log in.
func (s Security) HasPasswords() bool { return len(s.users) > 0 }

// ReadSecurity reads a file, unless its name is empty. No error repeats a secret.
func ReadSecurity(name string) (s Security, err error) {
	if name == "" {
		return s, nil
	}
	file, err := readWebConfig(name)
	if err != nil {
		return s, err
	}
	s.users = map[string]*user{}
	for login, hash := range file.Users {
		if _, err := bcrypt.Cost([]byte(hash)); err != nil {
			return s, fmt.Errorf("%s: an entry of basic_auth_users has no bcrypt hash; `htpasswd -nBC 10 USER` prints one", name)
		}
		s.users[login] = &user{hash: []byte(hash)}
	}
	if file.RateLimiterConfig.Interval != 0 {
		return s, fmt.Errorf("%s: with rate_limit, one client could lock out all others; remove it, because moldtape has its own limits", name)
	}
	if err := toolkit.Validate(name); err != nil {
		return s, fmt.Errorf("%s: %w", name, err)
	}
	s.headers = file.HTTPConfig.Header
	if !file.TLSConfig.IsEnabled() {
		return s, nil
	}
	s.tls, err = toolkit.ConfigToTLSConfig(&file.TLSConfig)
	if err != nil {
		return s, err
	}
	s.handshakeCost, err = handshakeCost(s.tls)
	return s, err
}

// DemandsTLS reports whether the file can be read and enables TLS. It does not need the private key.
func DemandsTLS(name string) bool {
	file, err := readWebConfig(name)
	return err == nil && file.TLSConfig.IsEnabled()
}

var quotedValue = regexp.MustCompile(" `[^`]*`")

func readWebConfig(name string) (file toolkit.Config, err error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return file, err
	}
	if err := yaml.UnmarshalStrict(text, &file); err != nil {
		return file, errors.New(name + ": " + quotedValue.ReplaceAllString(err.Error(), ""))
	}
	file.TLSConfig.SetDirectory(filepath.Dir(name))
	return file, nil
}

// handshakeCost is an estimate, because the duration of a handshake depends on the client.
func handshakeCost(c *tls.Config) (time.Duration, error) {
	certificate, err := c.GetCertificate(nil)
	if err != nil {
		return 0, err
	}
	millis := 0.7
	if key, ok := certificate.PrivateKey.(*rsa.PrivateKey); ok {
		millis += math.Pow(float64(key.N.BitLen())/2048, 3)
	}
	return time.Duration(millis * float64(time.Millisecond)), nil
}

type digest = [sha256.Size]byte

// A user needs bcrypt only until the first login. From then on, every other password is known to be wrong.
type user struct {
	hash             []byte
	right, lastWrong atomic.Pointer[digest]
}

// accepts checks a password, and charges bcrypt to a lane of the budget.
func (u *user) accepts(ctx context.Context, password string, hashes *budget, lane string) bool {
	const significant = 72 // bcrypt ignores further bytes.
	password = password[:min(len(password), significant)]
	sum := sha256.Sum256([]byte(string(u.hash) + password))
	isIn := func(stored *digest) bool { return stored != nil && *stored == sum }
	isDecided := func() bool { return u.right.Load() != nil || isIn(u.lastWrong.Load()) }
	if !isDecided() {
		_ = hashes.run(ctx, lane, func() { // After an error, the password counts as wrong.
			switch {
			case isDecided(): // Another request has decided it meanwhile.
			case bcrypt.CompareHashAndPassword(u.hash, []byte(password)) == nil:
				u.right.Store(&sum)
			default:
				u.lastWrong.Store(&sum)
			}
		})
	}
	return isIn(u.right.Load())
}
