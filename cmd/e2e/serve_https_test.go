package e2e

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/crypto/bcrypt"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

const password = "SECRET-of-ops"

// fromGuide returns the block of the guide that is written in a language.
func fromGuide(language string) string {
	return blocksOf(string(must(os.ReadFile("../manual/12-security.md"))), language)[0]
}

// A site is a folder with the files of the guide.
type site struct {
	t     *testing.T
	dir   string
	trust *tls.Config
}

func newSite(t *testing.T) site {
	envtest.LongOnly(t)
	s := site{t, t.TempDir(), &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "tape.example.com"}}
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	self := &x509.Certificate{DNSNames: []string{s.trust.ServerName}, IPAddresses: []net.IP{{127, 0, 0, 1}}, NotAfter: time.Now().Add(24 * time.Hour)}
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, self, self, key.Public(), key))})
	s.trust.RootCAs.AppendCertsFromPEM(certificate)
	s.write("tape.pem", string(certificate))
	s.write("tape.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})))
	s.write("web.yaml", strings.ReplaceAll(fromGuide("yaml"), "HASH", string(must(bcrypt.GenerateFromPassword([]byte(password), 10)))))
	s.write("login", "ops:"+password+"\n")
	Run(t, s.dir, 0, ImportArgs(t, s.dir, 1, 10)...)
	return s
}

func (s site) write(name, text string) {
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s site) start(command string) (p *Process, addr string) {
	p = Start(s.t, s.dir, strings.Fields(command)...)
	return p, strings.Replace(p.Event("ready")["http"].(string), "0.0.0.0", "127.0.0.1", 1)
}

func (s site) run(command string, code int, want string) {
	s.t.Helper()
	p := Start(s.t, s.dir, strings.Fields(command)...)
	p.Exit(code)
	if text := p.Stderr.String(); !strings.Contains(text, want) || strings.Contains(strings.ReplaceAll(text, "AWS_SECRET", ""), "SECRET") {
		s.t.Errorf("%s: %q, want %q", command, text, want)
	}
}

// client connects anew for each request.
func (s site) client() *http.Client {
	return &http.Client{Timeout: Hang, Transport: &http.Transport{TLSClientConfig: s.trust, DisableKeepAlives: true}}
}

func TestEveryCommandProtectsItsPort(t *testing.T) {
	envtest.LongOnly(t)
	s := newSite(t)
	for _, command := range []string{
		"capture --line 127.0.0.1:0 --archive other", "retransmit",
		"replay latest --interface lo --group 239.255.71.1:9 --linger 1h --retransmit-listen 127.0.0.1:0",
	} {
		_, addr := s.start(command + " --http 0.0.0.0:0 --set http_config=web.yaml")
		s.run("status "+addr+" --http-ca tape.pem --http-login login", 0, "")
		s.run("status https://ops:"+password+"@"+addr+" --http-ca tape.pem", 0, "")
		s.run("status "+addr+" --http-ca tape.pem", 1, "--http-login")
		s.run("status "+addr+" --set http_config=web.yaml --set http="+addr, 1, "--http-ca")
		s.run("status http://"+addr+" --http-ca tape.pem", 2, "want https://")
	}
	for _, login := range []string{"ops:1/SECRET", "ops:1/?SECRET", "ops:SECRET#", "ops:SECRET%"} {
		s.run("status 127.0.0.1:1 --http-login "+login, 2, "name of a file")
		s.run("sessions --archive s3://"+login+"@tape/x", 2, "without a login")
		s.run("status http://"+login+"@127.0.0.1:1", 2, "")
		s.run("retransmit --http 127.0.0.1:0 --relay ws://"+login+"@127.0.0.1:1/live", 2, "--relay")
	}
}

func TestARelayLogsInAndShowsNoSecret(t *testing.T) {
	envtest.LongOnly(t)
	s := newSite(t)
	_, origin := s.start("retransmit --http 127.0.0.1:0 --set http_config=web.yaml")
	for relay, want := range map[string]string{
		origin + "/live?token=SECRET --set http_login=login": "ITCH", // The origin has no books, and says so after the login.
		"ops:" + password + "@" + origin + "/live":           "ITCH",
		"ops:SECRET@" + origin + "/live":                     "401",
	} {
		p, addr := s.start("retransmit --log-level debug --http 127.0.0.1:0 --set http_ca=tape.pem --relay wss://" + relay)
		session, _, err := websocket.DefaultDialer.Dial("ws://"+addr+"/live?symbols=A", nil)
		for err == nil {
			_, _, err = session.ReadMessage()
		}
		shown := fmt.Sprint(err, Status(t, addr), Scrape(t, addr))
		p.Signal(syscall.SIGTERM)
		p.Exit(0)
		if !strings.Contains(err.Error(), want) || strings.Contains(shown+p.Stderr.String(), "SECRET") {
			t.Errorf("%s: %.1000s %s", relay, shown, &p.Stderr)
		}
	}
}

func TestARelayTriesItsUpstreamAtItsStart(t *testing.T) {
	envtest.LongOnly(t)
	s := newSite(t)
	_, origin := s.start("retransmit --http 127.0.0.1:0 --set http_config=web.yaml")
	for upstream, want := range map[string]string{origin: "401 Unauthorized", "127.0.0.1:1": "connection refused"} {
		p, addr := s.start("retransmit --http 127.0.0.1:0 --set http_ca=tape.pem --relay wss://" + upstream + "/live")
		envtest.Eventually(t, "the failure is shown", func() bool {
			return strings.Contains(Run(t, s.dir, 0, "status", addr), want)
		})
		p.Signal(syscall.SIGTERM)
		p.Exit(0)
		if !strings.Contains(p.Stderr.String(), want) {
			t.Errorf("the log lacks %q: %s", want, &p.Stderr)
		}
	}
}

func TestNginxWorksAsTheGuideShows(t *testing.T) {
	envtest.LongOnly(t)
	s := newSite(t)
	_, addr := s.start("retransmit --http 127.0.0.1:0 --set http_hosts=tape.example.com")
	socket := filepath.Join(s.dir, "s")
	server := strings.NewReplacer("443", "unix:"+socket, "127.0.0.1:8080", addr).Replace(fromGuide("nginx"))
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		server += kind + "_temp_path temp;\n"
	}
	s.write("nginx.conf", "daemon off; master_process off; pid pid; events {} http { access_log off;\n"+server+"}")
	nginx := exec.CommandContext(t.Context(), cmp.Or(os.Getenv("MOLDTAPE_NGINX"), "/usr/sbin/nginx"), "-p", s.dir, "-c", "nginx.conf", "-e", "stderr")
	nginx.Stderr = os.Stderr
	if err := nginx.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nginx.Wait() })
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) }
	client := http.Client{Transport: &http.Transport{DialContext: dial, TLSClientConfig: s.trust}}
	codeOf := func(url string) int {
		answer, err := client.Get("https://" + url)
		if err != nil {
			return 0
		}
		defer answer.Body.Close()
		answer.Body.Read(make([]byte, 1)) // An event must not wait in a buffer.
		return answer.StatusCode
	}
	envtest.Eventually(t, "nginx answers", func() bool { return codeOf("tape.example.com/") == 200 })
	if events, foreign := codeOf("tape.example.com/events"), codeOf("evil.example/status"); events != 200 || foreign != 403 {
		t.Error(events, foreign)
	}
	for _, host := range []string{"tape.example.com", "localhost"} {
		if code := codeOf(host + "/pcap?recording=default/E2E&from=1971-01-01T00:00:00Z&to=2200-01-01T00:00:00Z"); code != 403 {
			t.Errorf("a pcap from %s without a password has given %d", host, code)
		}
	}
	browser := websocket.Dialer{NetDialContext: dial, TLSClientConfig: s.trust}
	for _, host := range []string{"tape.example.com", "tape.example.com:8443"} {
		for _, page := range []string{host, "evil.example"} {
			session, _, err := browser.Dial("wss://"+host+"/live?symbols=A", http.Header{"Origin": {"https://" + page}})
			if err == nil {
				_, _, err = session.ReadMessage()
				session.Close()
			}
			if (err == nil) != (page == host) {
				t.Errorf("/live of %s from a page of %s: %v", host, page, err)
			}
		}
	}
}

func TestAFloodOfHandshakesAndGuessesFillsNeitherMemoryNorTheLog(t *testing.T) {
	envtest.LongOnly(t)
	s := newSite(t)
	p, addr := s.start("capture --line 127.0.0.1:0 --archive other --http 127.0.0.1:0 --set http_config=web.yaml")
	codeFor := func(ctx context.Context, password string) int {
		answer, err := s.client().Do(must(http.NewRequestWithContext(ctx, "GET", "https://ops:"+password+"@"+addr+"/metrics", nil)))
		if err != nil {
			return 0
		}
		answer.Body.Close()
		return answer.StatusCode
	}
	monitor := func() {
		if code := codeFor(t.Context(), password); code != 200 {
			t.Fatalf("monitoring gets %d", code)
		}
	}
	monitor()
	var flood sync.WaitGroup
	var attempts atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	defer flood.Wait()
	defer stop()
	for range 50 {
		flood.Go(func() {
			for ctx.Err() == nil {
				codeFor(ctx, rand.Text())
				attempts.Add(1)
			}
		})
	}
	for attempts.Load() < 200 {
		monitor()
	}
	if memory := ResidentMemory(t, p); memory > 200 {
		t.Errorf("the node needs %.0f MB", memory)
	}
	p.Signal(syscall.SIGTERM)
	p.Exit(0)
	if log := p.Stderr.String(); strings.Count(log, "\n") > 10 {
		t.Error(log)
	}
}

// The toolkit itself admits every certificate of the authority if the list of names is empty.
func TestOnlyTheListedNamesOfClientCertificatesAreAdmitted(t *testing.T) {
	envtest.LongOnly(t)
	s := newSite(t)
	s.trust.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(s.dir+"/tape.pem", s.dir+"/tape.key"))}
	for names, want := range map[string]bool{"[tape.example.com]": true, "[other.example.com]": false, "[]": false, "": false} {
		s.write("web.yaml", `tls_server_config:
  cert_file: tape.pem
  key_file: tape.key
  client_ca_file: tape.pem
  client_auth_type: RequireAndVerifyClientCert
  client_allowed_sans: `+names)
		_, addr := s.start("retransmit --http 127.0.0.1:0 --set http_config=web.yaml")
		answer, err := s.client().Get("https://" + addr + "/status")
		if err == nil {
			answer.Body.Close()
		}
		if isAdmitted := err == nil && answer.StatusCode == http.StatusOK; isAdmitted != want {
			t.Errorf("with the names %q, the answer is %v: %v", names, answer, err)
		}
	}
}
