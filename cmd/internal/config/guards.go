package config

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// A guard is a key that protects a server or a client, such as allow or a file of passwords. It has the tag guards.
// If a guard is lost by accident, nothing fails, and the server is open to others. This file has three rules against that:
//
//  1. A command takes its guards from any configuration file, even if it ignores the file's servers.
//  2. An empty value, as from an unset shell variable, never opens a server.
//  3. No error repeats a text that may be a secret.
//
// A Field is one key of a Config, with its struct tag and its value. A loader is the Config while the file and then the command
// line are applied to it. It leaves the origin of each value in c.places, and the logins that the file demands in c.logins.

func (f Field) isGuard() bool { return f.tag.Get("guards") != "" }

// listsNetworks reports whether f is an allow list. Nil means the default there, and empty means nobody.
func (f Field) listsNetworks() bool {
	_, isList := f.value.Interface().([]netip.Prefix)
	return isList
}

// isBorrowed reports whether a key was taken, by rule 1, from a file whose channels the command does not run. It is then no
// fault if the command lacks the server that the key guards.
func (c *Config) isBorrowed(f Field) bool {
	path := f.Name
	if f.Section == "Channel" {
		path = "defaults." + path
	}
	return c.isFileOfOtherNode && c.isSetInFile(path)
}

// isSetInFile reports whether the value of a key comes from the file, and not from a flag or the default.
func (c *Config) isSetInFile(path string) bool { return c.places[path].file != "" }

// checkGuard refuses a value that would remove a protection, or would later be shown although it is secret.
func (f Field) checkGuard(text string) error {
	switch {
	case !f.isGuard() || f.Type() != "FILE":
		return nil
	case text == "" && f.tag.Get("guards") == "server": // A variable of the shell or of a template may be unset.
		return errors.New("want the name of a file; to serve without this protection, remove the key")
	}
	return checkSecretFile(text)
}

// checkSecretFile refuses a login or a PEM key that stands in place of the name of its file.
func checkSecretFile(name string) error {
	looksLikeSecret := strings.ContainsAny(name, ":\n") || strings.Contains(name, "-----")
	if !looksLikeSecret {
		return nil
	}
	if _, err := os.Stat(name); err != nil {
		// Unwrap leaves out the path, which may be the secret.
		return fmt.Errorf("%w; want the name of a file, and not the login or key itself", errors.Unwrap(err))
	}
	return nil
}

// mayBeSecret matches USER:PASSWORD, a URL with a login, an option with a password, and PEM. It spares HOST:PORT.
var mayBeSecret = regexp.MustCompile(`(?i)\b[a-z]\w*:(\d*[^\d\s/,"]|\d{6})|:.*@|(login|pass\w*|secret|token)[= ]|-----`)

// Shown returns a wrong value, key or argument for an error, or "..." if it may hold a secret.
func Shown(text string) string {
	if mayBeSecret.MatchString(text) {
		return "..."
	}
	return text
}

var (
	quotedValue = regexp.MustCompile(` "(\\.|[^"\\])*"`)
	loginOfURL  = regexp.MustCompile(`://[^/\s:]*:\S*@`)
)

// withoutSecrets applies Shown to each value that a fault quotes, whichever package has written it.
func withoutSecrets(fault string) string {
	return quotedValue.ReplaceAllStringFunc(fault, func(quoted string) string {
		return ` "` + Shown(quoted[2:len(quoted)-1]) + `"`
	})
}

// WithoutLogins removes USER:PASSWORD from each URL in a text.
func WithoutLogins(text string) string { return loginOfURL.ReplaceAllString(text, "://...@") }

// warnOfGuards names the guards that admit nobody, and those that the command line has removed.
func (c *loader) warnOfGuards(overrides []Override) {
	for _, f := range c.Keys() {
		admitsNobody := f.listsNetworks() && !f.value.IsNil() && f.value.Len() == 0
		if admitsNobody {
			c.Warnings = append(c.Warnings, c.faultf(f.Name, " is empty, so it admits nobody; list a network, or remove the key"))
		}
	}
	for _, o := range overrides {
		if f, _ := c.Key(o.Key); f.isGuard() && o.Value == "" {
			c.Warnings = append(c.Warnings, c.faultf(o.Key, " is empty, so no such file is used"))
		}
	}
	if c.lacksLogin("retransmit_listen", c.RetransmitListen, anyFeed) {
		c.Warnings = append(c.Warnings, c.faultf("retransmit_listen", " has no login=, unlike a request server of the configuration file; only allow protects it"))
	}
}

// A fileLogin records that the file demands a login at a server. That guard is an option of the address
// (HOST:PORT,login=FILE), so a flag that replaces the address would silently remove it.
type fileLogin struct {
	key  string
	feed string // anyFeed if the file does not determine the feed, because the archive or a flag does
}

// anyFeed matches every feed in lacksLogin.
const anyFeed = ""

// findLogins records the logins of the file. It must run before the command line is applied.
func (c *loader) findLogins() {
	add := func(feed string, requests Service, snapshots []SnapshotPort) {
		if requests.hasLogin() {
			c.logins = append(c.logins, fileLogin{"retransmit_listen", feed})
		}
		// A snapshot port without a login of its own uses that of the request server.
		if requests.hasLogin() || slices.ContainsFunc(snapshots, func(p SnapshotPort) bool { return p.Service.hasLogin() }) {
			c.logins = append(c.logins, fileLogin{"snapshot_listen", feed})
		}
	}
	add(anyFeed, c.RetransmitListen, c.SnapshotListen)
	for _, channel := range c.Channels {
		if len(channel.Lines) == 0 { // It is a channel of a replay, whose recordings show the feed.
			channel.Feed = anyFeed
		}
		add(channel.Feed, channel.RetransmitListen, channel.SnapshotListen)
	}
}

func (s Service) hasLogin() bool { return s.Options().LoginFile != "" }

// lacksLogin reports whether a flag names a server without a login, although the file has one for that key and feed.
func (c *Config) lacksLogin(path string, server Service, feed string) bool {
	isOpenByFlag := server != "" && !server.hasLogin() && !c.isSetInFile(path)
	return isOpenByFlag && slices.ContainsFunc(c.logins, func(l fileLogin) bool {
		return l.key == path && (l.feed == feed || l.feed == anyFeed || feed == anyFeed)
	})
}

// checkLogins refuses a server for which lacksLogin is true, if its protocol has logins. It cannot simply apply the
// login that the configuration file names, because the channels may have different ones.
func (c *Config) checkLogins(s Services) error {
	dropped := errors.New("the configuration file demands a login for such a server; add ,login=FILE to this address")
	if recovery.HasLogin(s.Feed) && c.lacksLogin(s.Path+"retransmit_listen", s.Requests, s.Feed) {
		return c.Wrong("retransmit_listen", dropped)
	}
	for _, port := range s.SnapshotListen {
		if !s.Requests.hasLogin() && c.lacksLogin(s.Path+"snapshot_listen", port.Service, s.Feed) {
			return c.Wrong("snapshot_listen", dropped)
		}
	}
	return nil
}

// withPeers returns Defaults with these peers, which are servers of recovery streams. By rule 1, the first channel of the
// file that names one of the peers supplies the login and the TLS settings. Without peers, these keys are cleared.
func (c *Config) withPeers(peers []Peer) *Channel {
	var guards Channel
	if len(peers) > 0 {
		guards = c.Defaults
	}
	for _, listed := range slices.Backward(c.Listed) {
		if slices.ContainsFunc(peers, func(p Peer) bool { return slices.Contains(listed.Recovery, p) }) {
			guards = listed
		}
	}
	channel := c.Defaults
	channel.Recovery = peers
	channel.RecoveryLogin = guards.RecoveryLogin
	channel.RecoveryTLS = guards.RecoveryTLS
	channel.RecoveryTLSCA = guards.RecoveryTLSCA
	return &channel
}
