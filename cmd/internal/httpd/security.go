package httpd

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	toolkit "github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v4"
	"golang.org/x/sys/unix"
)

// Security is the file that the key http_config names: the TLS settings and passwords of the HTTP port, in the format of
// Prometheus' web configuration. Prometheus' exporter-toolkit applies it. The zero value has neither TLS nor passwords.
//
// The rest of this file guards against two habits of that toolkit. It treats some empty or mistyped settings as "no protection",
// where we must refuse the file or admit nobody. And its errors may quote the file, which has secrets.
type Security struct {
	HasTLS, HasPasswords bool

	// admitsNobody is set if the file, or a list of clients in it, is empty. The toolkit would admit everybody.
	admitsNobody bool

	ignored string // describes a protection that the toolkit would not apply; ReadSecurity then fails

	// The toolkit reads its file for each request, and a file that is being edited would
	// admit everybody. So it gets this copy in memory, which never changes.
	frozen *os.File

	// Digest changes with the file, and with the authorities of client certificates. A reload reopens the port if it differs.
	Digest [sha256.Size]byte
}

// webConfig has what moldtape needs to know of the file, and keeps the rest as it is.
type webConfig struct {
	TLS   map[string]yaml.Node `yaml:"tls_server_config,omitempty"`
	Other map[string]yaml.Node `yaml:",inline"`
}

// ReadSecurity reads and checks a file, unless its name is empty. No error repeats a secret.
func ReadSecurity(name string) (s Security, err error) {
	if name == "" {
		return s, nil
	}
	s, text, err := peekSecurity(name)
	if err != nil {
		return Security{}, err
	}
	if s.ignored != "" {
		return Security{}, fmt.Errorf("%s: %s", name, s.ignored)
	}
	err = toolkit.Validate(name)
	if err != nil {
		return Security{}, faultIn(name, err)
	}
	s.Digest = digestOf(name, text)
	s.frozen, err = freeze(name, text)
	return s, err
}

// digestOf returns Security.Digest for the text of a valid file.
func digestOf(name string, text []byte) [sha256.Size]byte {
	var file toolkit.Config
	_ = yaml.Unmarshal(text, &file)
	file.TLSConfig.SetDirectory(filepath.Dir(name))
	authorities, _ := os.ReadFile(file.TLSConfig.ClientCAs) // Most files name none.
	return sha256.Sum256(slices.Concat([]byte(name), text, authorities))
}

// DemandsTLS reports whether the file can be read and enables TLS. It does not need the private key.
func DemandsTLS(name string) bool {
	s, _, _ := peekSecurity(name) // A client may not be allowed to read it.
	return s.HasTLS
}

// DemandsPasswords reports whether the port refuses a client without a password. That is also so if the file cannot be read,
// because the port then does not open.
func DemandsPasswords(name string) bool {
	if name == "" {
		return false
	}
	s, _, err := peekSecurity(name)
	return s.HasPasswords || err != nil
}

// peekSecurity parses the file, but neither validates it nor opens the files that it names.
func peekSecurity(name string) (_ Security, text []byte, err error) {
	text, err = os.ReadFile(name)
	if err != nil {
		return Security{}, nil, err
	}
	var file toolkit.Config
	if err := yaml.Unmarshal(text, &file); err != nil {
		return Security{}, nil, faultIn(name, err)
	}
	var keys map[string]any
	if err := yaml.Unmarshal(text, &keys); err != nil {
		return Security{}, nil, faultIn(name, err)
	}
	s := Security{HasTLS: file.TLSConfig.IsEnabled(), admitsNobody: listsNobody(file, keys)}
	s.HasPasswords = len(file.Users) > 0 || s.admitsNobody // A port that admits nobody counts as protected.
	s.ignored = ignoredProtection(text, file, keys)
	return s, text, nil
}

// ignoredProtection describes a protection that the file names and the toolkit would silently not apply, or returns "".
func ignoredProtection(text []byte, file toolkit.Config, keys map[string]any) string {
	documents := yaml.NewDecoder(bytes.NewReader(text))
	_ = documents.Decode(new(yaml.Node)) // This skips the first document, which the caller has checked.
	if err := documents.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return "the file has a second document; remove the line ---"
	}
	section, hasSection := keys["tls_server_config"]
	ofTLS, _ := section.(map[string]any)
	if hasSection && len(ofTLS) == 0 {
		return "tls_server_config is empty; to serve without TLS, remove the key"
	}
	for _, key := range []string{"cert", "cert_file", "key", "key_file", "client_ca", "client_ca_file", "client_auth_type"} {
		if value, isSet := ofTLS[key]; isSet && (value == nil || value == "") {
			return key + " is empty; give it a value, or remove the key"
		}
	}
	if len(file.TLSConfig.ClientAllowedSans) > 0 && file.TLSConfig.ClientAuth != "RequireAndVerifyClientCert" {
		return "client_allowed_sans keeps nobody out without client_auth_type: RequireAndVerifyClientCert"
	}
	return ""
}

// listsNobody reports whether the file is empty, or has an empty list of users or of certificate names.
// The toolkit's type cannot tell an empty key from an absent one, so this also looks at the raw keys.
func listsNobody(file toolkit.Config, keys map[string]any) bool {
	ofTLS, _ := keys["tls_server_config"].(map[string]any)
	_, listsUsers := keys["basic_auth_users"]
	_, listsNames := ofTLS["client_allowed_sans"]
	setsNothing := reflect.ValueOf(file).IsZero() && keys["http_server_config"] == nil // "http2: false" leaves file zero.
	hasNoUser := listsUsers && len(file.Users) == 0
	hasNoName := listsNames && len(file.TLSConfig.ClientAllowedSans) == 0
	return setsNothing || hasNoUser || hasNoName
}

// Warning returns what the operator must know about a valid file, or "".
func (s Security) Warning() string {
	if s.admitsNobody {
		return "the file http_config, or a list of clients in it, is empty, so the HTTP port admits nobody; add a user, or remove the empty key"
	}
	return ""
}

// freeze copies the text of a file into memory. Its paths are relative to the folder of the
// file, so the copy has absolute ones.
func freeze(name string, text []byte) (*os.File, error) {
	var file webConfig
	if err := yaml.Unmarshal(text, &file); err != nil {
		return nil, faultIn(name, err)
	}
	folder, err := filepath.Abs(filepath.Dir(name))
	if err != nil {
		return nil, err
	}
	for key, node := range file.TLS {
		isRelativePath := strings.HasSuffix(key, "_file") && node.Value != "" && !filepath.IsAbs(node.Value)
		if isRelativePath {
			node.SetString(filepath.Join(folder, node.Value))
			file.TLS[key] = node
		}
	}
	fd, err := unix.MemfdCreate("http_config", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	frozen := os.NewFile(uintptr(fd), name)
	text, err = yaml.Marshal(file)
	if err != nil {
		return nil, err
	}
	_, err = frozen.Write(text)
	return frozen, err
}

// path returns the name under which the toolkit can read the copy, or "" for no file.
func (s Security) path() string {
	if s.frozen == nil {
		return ""
	}
	return fmt.Sprint("/proc/self/fd/", s.frozen.Fd())
}

var (
	lineOfFault = regexp.MustCompile(`\b(?:line |L)(\d+)`)

	// harmlessFault matches the parts of the toolkit's errors that hold no secret. A path has no space, unlike a PEM key.
	harmlessFault = regexp.MustCompile(`^(missing one of .*|failed to load X509KeyPair.*|client CA's .*|open \S+: .*|` +
		`failed to read \w+( \(\S+\).*)?|unknown (cipher|curve|TLS version)|[iI]nvalid ClientAuth|HTTP header .*|invalid value for [\w-]+)`)
)

// faultIn describes an error in the file, and repeats only what is known to be harmless. The libraries quote values, keys and
// aliases, and a typing error can make a password any of them.
func faultIn(name string, err error) error {
	text := err.Error()
	if harmless := harmlessFault.FindString(text); harmless != "" {
		return fmt.Errorf("%s: %s", name, harmless)
	}
	if line := lineOfFault.FindStringSubmatch(text); line != nil {
		name += ":" + line[1]
	}
	return fmt.Errorf("%s: a key, a value or the YAML is wrong; want a web configuration of Prometheus, with each user as `NAME: HASH` from `htpasswd -nB`", name)
}

var quotedValue = regexp.MustCompile(" `[^`]*`")

// withoutValues removes what an error of YAML quotes from the file, because that may be a secret.
func withoutValues(text string) string { return quotedValue.ReplaceAllString(text, "") }

// A logWriter passes on the lines of a library that may quote the file.
type logWriter func(message string, args ...any)

func (log logWriter) Write(line []byte) (int, error) {
	log("the HTTP server has a problem", "err", withoutValues(strings.TrimSpace(string(line))))
	return len(line), nil
}

// toolkitLog passes on only errors.
func toolkitLog(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewTextHandler(logWriter(log.Error), &slog.HandlerOptions{Level: slog.LevelError}))
}
