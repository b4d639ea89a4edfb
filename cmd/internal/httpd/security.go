package httpd

import (
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"

	toolkit "github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v4"
)

// Security describes a web configuration file of Prometheus, which the exporter-toolkit
// applies. The zero value has neither TLS nor passwords.
type Security struct {
	file                 string
	HasTLS, HasPasswords bool
}

// ReadSecurity checks a file, unless its name is empty. No error repeats a secret.
func ReadSecurity(name string) (Security, error) {
	if name == "" {
		return Security{}, nil
	}
	if err := toolkit.Validate(name); err != nil {
		return Security{}, faultIn(name, err)
	}
	return peekSecurity(name)
}

// DemandsTLS reports whether the file can be read and enables TLS. It does not need the private key.
func DemandsTLS(name string) bool {
	s, _ := peekSecurity(name) // A client may not be allowed to read it.
	return s.HasTLS
}

// hasLostPasswords reports whether the file had users at the start, and has none now.
// The toolkit reads it for each request, and would then admit everybody.
func (s Security) hasLostPasswords() bool {
	if !s.HasPasswords {
		return false
	}
	current, _ := peekSecurity(s.file) // An unreadable file has no users.
	return !current.HasPasswords
}

func peekSecurity(name string) (Security, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return Security{}, err
	}
	var file toolkit.Config
	if err := yaml.Unmarshal(text, &file); err != nil {
		return Security{}, faultIn(name, err)
	}
	return Security{file: name, HasTLS: file.TLSConfig.IsEnabled(), HasPasswords: len(file.Users) > 0}, nil
}

func faultIn(name string, err error) error {
	return fmt.Errorf("%s: %s", name, withoutValues(err.Error()))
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

// toolkitLog passes on only errors, such as a file that has become unreadable.
func toolkitLog(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewTextHandler(logWriter(log.Error), &slog.HandlerOptions{Level: slog.LevelError}))
}
