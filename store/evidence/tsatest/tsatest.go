// Package tsatest gives a test a key, and a timestamp authority of its own. Only tests import it.
package tsatest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/digitorus/timestamp"
	"golang.org/x/crypto/ssh"
)

// An Authority is a timestamp authority of RFC 3161, which signs a hash together with its time. It listens on the loopback
// interface until its test ends.
type Authority struct {
	URL  string
	Root string // the file with its root certificate

	t           testing.TB
	dir         string
	key         *ecdsa.PrivateKey
	certificate *x509.Certificate
	issuer      *x509.Certificate
	usesOpenSSL bool

	mu     sync.Mutex
	age    time.Duration
	change func(*timestamp.Request)
	isDown bool
	status timestamp.Status
}

// New starts an authority that needs no other program. Its clock is two hours late, unless
// SetAge changes that.
func New(t testing.TB) *Authority { return start(t, false) }

// NewOpenSSL is New, but `openssl ts -reply` answers. It also needs the program faketime.
// Its certificate has expired an hour ago, as each one does in the end.
func NewOpenSSL(t testing.TB) *Authority { return start(t, true) }

func start(t testing.TB, usesOpenSSL bool) *Authority {
	a := &Authority{t: t, dir: t.TempDir(), age: 2 * time.Hour, usesOpenSSL: usesOpenSSL}
	a.createCertificates()
	server := httptest.NewServer(a)
	t.Cleanup(server.Close)
	a.URL = server.URL
	return a
}

// SetAge makes further timestamps this old.
func (a *Authority) SetAge(age time.Duration) { a.locked(func() { a.age = age }) }

// SetDown makes further requests fail with HTTP status 503, or ends that.
func (a *Authority) SetDown(isDown bool) { a.locked(func() { a.isDown = isDown }) }

// SetStatus gives further answers over HTTP this status. They still have their signed timestamp (the token).
func (a *Authority) SetStatus(status timestamp.Status) { a.locked(func() { a.status = status }) }

// Misread makes the authority change each request before it answers, such as to stamp another hash. Nil ends that.
func (a *Authority) Misread(change func(*timestamp.Request)) { a.locked(func() { a.change = change }) }

func (a *Authority) locked(fn func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	fn()
}

func (a *Authority) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query, err := io.ReadAll(r.Body)
	var answer []byte
	if err == nil {
		answer, err = a.Answer(query)
	}
	if err != nil || answer == nil {
		a.t.Log("the authority does not answer:", err)
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	// The answer is decoded and encoded again, in order to give it the status of SetStatus.
	var response struct {
		Info  struct{ Status timestamp.Status }
		Token asn1.RawValue
	}
	must(asn1.Unmarshal(answer, &response))
	a.locked(func() { response.Info.Status = a.status })
	w.Write(must(asn1.Marshal(response)))
}

// Answer returns the answer to a query, or nil if the authority is down.
func (a *Authority) Answer(query []byte) ([]byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	request, err := timestamp.ParseRequest(query)
	if err != nil || a.isDown {
		return nil, err
	}
	if a.change != nil {
		a.change(request)
	}
	now := time.Now().Add(-a.age).UTC()
	if a.usesOpenSSL {
		return a.answerWithOpenSSL(request, now)
	}
	stamp := timestamp.Timestamp{
		HashAlgorithm: request.HashAlgorithm, HashedMessage: request.HashedMessage, Nonce: request.Nonce,
		Time: now, Policy: asn1.ObjectIdentifier{1, 2, 3}, AddTSACertificate: request.Certificates,
		Certificates: []*x509.Certificate{a.issuer},
	}
	return stamp.CreateResponseWithOpts(a.certificate, a.key, crypto.SHA256)
}

const openSSLConfig = `[tsa]
default_tsa = test
[test]
serial = serial
signer_cert = signer.pem
signer_key = key.pem
certs = issuer.pem
signer_digest = sha256
default_policy = 1.2.3
digests = sha256
ess_cert_id_alg = sha256
clock_precision_digits = 3
`

func (a *Authority) answerWithOpenSSL(request *timestamp.Request, now time.Time) ([]byte, error) {
	query, err := request.Marshal()
	if err != nil {
		return nil, err
	}
	a.write("query", query)
	a.write("config", []byte(openSSLConfig))
	c := exec.Command("faketime", now.Format(time.RFC3339), "openssl", "ts", "-reply", "-config", "config", "-queryfile", "query")
	c.Dir = a.dir
	return c.Output()
}

// createCertificates makes the chain root, issuer and signer, and writes them and the signer's key as PEM files.
func (a *Authority) createCertificates() {
	const longAgo = 400 * 24 * time.Hour
	expiry := time.Now().Add(-time.Hour)
	if !a.usesOpenSSL { // The library adds the true time to its answer, so the certificates must still be valid now.
		expiry = time.Now().Add(longAgo)
	}
	root := &x509.Certificate{
		Subject: pkix.Name{CommonName: "test root"}, NotBefore: time.Now().Add(-longAgo), NotAfter: expiry,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	// RFC 3161, section 2.3, requires the extended key usage (2.5.29.37) to be timeStamping, and to be critical.
	timeStamping := must(asn1.Marshal([]asn1.ObjectIdentifier{{1, 3, 6, 1, 5, 5, 7, 3, 8}}))
	signer := &x509.Certificate{
		Subject: pkix.Name{CommonName: "test authority"}, NotBefore: root.NotBefore, NotAfter: expiry,
		KeyUsage:        x509.KeyUsageDigitalSignature,
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 37}, Critical: true, Value: timeStamping}},
	}
	rootKey := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	a.key = must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	root = must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, root, root, rootKey.Public(), rootKey))))
	issuer := &x509.Certificate{ // Public authorities have such an intermediate certificate.
		Subject: pkix.Name{CommonName: "test issuer"}, NotBefore: root.NotBefore, NotAfter: expiry,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	issuerKey := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	a.issuer = must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, issuer, root, issuerKey.Public(), rootKey))))
	a.certificate = must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, signer, a.issuer, a.key.Public(), issuerKey))))
	a.write("issuer.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.issuer.Raw}))
	a.Root = a.write("root.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Raw}))
	a.write("signer.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.certificate.Raw}))
	a.write("key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(a.key))}))
}

func (a *Authority) write(name string, content []byte) string {
	name = filepath.Join(a.dir, name)
	if err := os.WriteFile(name, content, 0o600); err != nil {
		a.t.Error(err)
	}
	return name
}

// NewKey writes a private Ed25519 key as ssh-keygen does, and returns the name of its file.
func NewKey(t testing.TB) string {
	_, key, _ := ed25519.GenerateKey(nil) // Its source of random bytes does not fail.
	name := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(name, pem.EncodeToMemory(must(ssh.MarshalPrivateKey(key, ""))), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
