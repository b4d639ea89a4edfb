package httpd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"
)

var guardedPaths = strings.Fields(`/ /status /status?all /metrics /events /recordings /timeline /audit /book /moment /pcap /live /static/main.js
	/debug/pprof/ /pause /healthz/ /healthz/../status /healthz%2f..%2fstatus //healthz`)

func readSecurity(t *testing.T, text string) (Security, error) {
	name := filepath.Join(t.TempDir(), "web.yaml")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return ReadSecurity(name)
}

func usersWith(password string) string {
	hash, _ := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	return "basic_auth_users: {ops: " + string(hash) + "}\n"
}

// codeFor returns the status code of /status for the user ops.
func codeFor(t *testing.T, url, password string) int {
	code, _ := get(t, strings.Replace(url, "//", "//ops:"+password+"@", 1)+"/status")
	return code
}

func withPassword(t *testing.T) Security {
	s, err := readSecurity(t, usersWith("right"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestAnonymousClientsLearnOnlyTheStateOfHealth(t *testing.T) {
	for code, port := range map[int]*Port{401: {Security: withPassword(t)}, 403: {Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}} {
		url := serve(t, Config{Port: port, Pprof: true, Describe: always(Document{Error: "/private/path"})})
		for _, path := range guardedPaths {
			for _, method := range []string{"GET", "HEAD", "PUT", "POST"} {
				if resp, _ := do(t, method, url+path, nil, "X-Forwarded-For", "10.0.0.1"); resp.StatusCode != code {
					t.Errorf("%s %s: %s, want %d", method, path, resp.Status, code)
				}
			}
		}
		if code, body := get(t, url+"/healthz"); code != 503 || body != `{"status":"degraded"}`+"\n" {
			t.Error(code, body)
		}
	}
}

func TestEveryRequestNeedsAKnownHostName(t *testing.T) {
	url := serve(t, Config{Port: &Port{Hosts: []string{":80", "tape.example:80", "Proxy.example"}}, Describe: always(capturing())})
	for host := range strings.FieldsSeq("10.1.2.3 [::1]:80 [::1] LocalHost. Tape.Example:443 proxy.example.") {
		if resp, text := do(t, "GET", url+"/status", nil, "Host", host); resp.StatusCode != 200 {
			t.Error(host, text)
		}
	}
	for host := range strings.FieldsSeq("evil.example tape.example.evil:80 127.0.0.1.evil.example x.tape.example") {
		for _, path := range append(guardedPaths, "/healthz") {
			if resp, text := do(t, "GET", url+path, nil, "Host", host); resp.StatusCode != 403 || !strings.Contains(text, "http_hosts") {
				t.Error(host, path, resp.Status)
			}
		}
	}
}

func TestWrongSecurityFilesAreRefusedWithoutTheirSecrets(t *testing.T) {
	for _, text := range []string{
		"basic_auth_users: {ops: SECRET}", "basic_auth_users: SECRET", "basic_auth_user: {ops: SECRET}", "ops:SECRET",
		"tls_server_config: {key: SECRET}", "tls_server_config: {cert: x, key: SECRET}",
		"basic_auth_users: {ops: *SECRET}", "{ops:SECRET}", "basic_auth_users: a`SECRET", "basic_auth_users: {ops: !!int SECRET}",
		"basic_auth_users: {ops:SECRET, ops:SECRET}", "basic_auth_users: {ops: {SECRET}}", "basic_auth_users: {[SECRET]: x}",
		"tls_server_config: {cert: x, key_file: -----BEGIN KEY----- SECRET}", "tls_server_config: {min_version: SECRET}",
	} {
		if _, err := readSecurity(t, text); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestAFileIsRefusedIfAProtectionInItWouldHaveNoEffect(t *testing.T) {
	for text, want := range map[string]string{
		"rate_limit: {interval: 1s, burst: 5}\n---\n" + usersWith("right"):                                                "second document",
		usersWith("right") + "tls_server_config:":                                                                         "tls_server_config is empty",
		`tls_server_config: {cert_file: "", key_file: ""}`:                                                                "cert_file is empty",
		"tls_server_config: {cert_file: a, key_file: b, client_auth_type: RequireAndVerifyClientCert, client_ca_file: }":  "client_ca_file is empty",
		"tls_server_config: {cert_file: a, key_file: b, client_allowed_sans: [ops]}":                                      "keeps nobody out",
		"tls_server_config: {cert_file: a, key_file: b, client_allowed_sans: [ops], client_auth_type: RequestClientCert}": "keeps nobody out",
	} {
		if _, err := readSecurity(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: the error is %v, want %q", text, err, want)
		}
	}
	if s, err := readSecurity(t, "---\n"+usersWith("right")); err != nil || !s.HasPasswords {
		t.Errorf("a file may begin with ---, but the result is %+v, %v", s, err)
	}
}

func TestEverySettingOfTheToolkitIsAccepted(t *testing.T) {
	s, err := readSecurity(t, usersWith("right")+`
tls_server_config: {min_version: TLS13, cipher_suites: [TLS_AES_128_GCM_SHA256], curve_preferences: [X25519]}
http_server_config: {http2: false, headers: {X-Frame-Options: deny}}
rate_limit: {interval: 1s, burst: 5}`)
	if err != nil || !s.HasPasswords || s.HasTLS {
		t.Errorf("%+v, %v", s, err)
	}
}

// An editor or a full disk may leave the file empty or cut.
func TestAChangedFileHasNoEffectUntilARestart(t *testing.T) {
	port := &Port{Security: withPassword(t)}
	url := serve(t, Config{Port: port, Describe: always(capturing())})
	if right, wrong := codeFor(t, url, "right"), codeFor(t, url, "wrong"); right != 200 || wrong != 401 || port.refused.Load() != 1 {
		t.Errorf("the right password gets %d and a wrong one %d, with %d refusals", right, wrong, port.refused.Load())
	}
	for _, text := range []string{usersWith("new"), "", "basic_auth_users: SECRET"} {
		if err := os.WriteFile(port.Security.frozen.Name(), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if right, wrong := codeFor(t, url, "right"), codeFor(t, url, "new"); right != 200 || wrong != 401 {
			t.Errorf("%q: the right password gets %d, and a wrong one %d", text, right, wrong)
		}
	}
}

func TestGuessesHaveARateThatAKnownLoginIgnores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuard(new(Port), http.NotFoundHandler())
		guesses := 0
		g.checkPassword = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, password, _ := r.BasicAuth(); password == "right" {
				g.serveLoggedIn(w, r)
			} else {
				guesses++
			}
		})
		try := func(password string) time.Duration {
			r := httptest.NewRequest("GET", "http://localhost/status", nil)
			r.RemoteAddr = "127.0.0.1:1"
			r.SetBasicAuth("ops", password)
			began := time.Now()
			g.ServeHTTP(httptest.NewRecorder(), r)
			return time.Since(began)
		}
		try("right")
		for began := time.Now(); time.Since(began) < time.Minute && guesses < 1000; {
			try(fmt.Sprint(guesses))
		}
		if waited := try("right"); waited > 0 || guesses > newLoginBurst+60*newLoginRate {
			t.Errorf("%d guesses were checked in a minute, and the known login waited %v", guesses, waited)
		}
	})
}

func TestPagesOfOtherSitesChangeNothing(t *testing.T) {
	url := serve(t, Config{})
	for origin, want := range map[string]int{"http://evil.example": 403, url: 404} {
		if resp, _ := do(t, "POST", url+"/pause", nil, "Origin", origin); resp.StatusCode != want {
			t.Errorf("%s: got %s, want %d", origin, resp.Status, want)
		}
	}
}
