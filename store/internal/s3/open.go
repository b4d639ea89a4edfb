package s3

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// This file builds the client of a bucket. The endpoint, the region and the credentials come from the usual AWS variables and
// files. Opening makes no request, so a capture starts even while its bucket is down.

const (
	scheme       = "s3://"
	attempts     = 6                // of each request, within about 3 s if the store refuses them
	stallTimeout = 15 * time.Second // for the next byte of a request or its answer
)

// Bucket is a prefix in a bucket. It is safe for concurrent use.
type Bucket struct {
	// HidesVersions is called by each List that lacks the permission to ask whether the bucket has versions. Such a List
	// returns only the newest ones.
	HidesVersions func()

	client          *minio.Client
	name, prefix    string // the prefix is empty or ends with a slash
	protection      atomic.Pointer[protection]
	cache           *Cache
	lastReadFailure atomic.Pointer[failure] // makes reads fail at once for a short time after the store was unreachable
}

// IsURL reports whether the name of an archive means a bucket.
func IsURL(name string) bool { return strings.HasPrefix(name, scheme) }

// CheckURL returns an error unless address has the form s3://BUCKET or s3://BUCKET/PREFIX.
func CheckURL(address string) error {
	rest := strings.TrimSuffix(strings.TrimPrefix(address, scheme), "/")
	name, _, _ := strings.Cut(rest, "/")
	hasLogin := strings.Contains(name, ":") && strings.Contains(rest, "@") // A secret may have a slash.
	if !IsURL(address) || hasLogin || s3utils.CheckValidBucketName(name) != nil || path.Clean(rest) != rest {
		if strings.Contains(address, "@") { // The error must not repeat a secret.
			return errors.New("want s3://BUCKET/PREFIX without a login; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
		}
		return fmt.Errorf("%q is not a bucket; want s3://BUCKET/PREFIX", address)
	}
	return nil
}

// Endpoint returns the URL of the object store that the environment selects.
func Endpoint() string {
	own, general := os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL")
	return cmp.Or(own, general, "https://s3.amazonaws.com")
}

// Protection says how the store must keep each new object.
type Protection struct {
	Lock       time.Duration // for how long object lock (in compliance mode) forbids deleting it, or 0
	Encryption string        // see ParseEncryption
}

// ParseEncryption reads sse-s3, sse-kms or sse-kms:KEY. For "" it returns nil.
func ParseEncryption(text string) (encrypt.ServerSide, error) {
	kind, key, hasKey := strings.Cut(text, ":")
	switch {
	case text == "":
		return nil, nil
	case text == "sse-s3":
		return encrypt.NewSSE(), nil
	case kind == "sse-kms" && (!hasKey || key != ""):
		return encrypt.NewSSEKMS(key, nil)
	}
	return nil, fmt.Errorf("%q is no kind of encryption; want sse-s3, sse-kms or sse-kms:KEY", text)
}

// Open prepares the use of s3://BUCKET/PREFIX without a request. The environment
// supplies the endpoint and the credentials. With a nil dial, the connections are those of this machine.
func Open(address string, cache *Cache, p Protection, dial Dial) (*Bucket, error) {
	if err := CheckURL(address); err != nil {
		return nil, err
	}
	b := &Bucket{HidesVersions: func() {}, cache: cache}
	err := b.Protect(p)
	if err != nil {
		return nil, err
	}
	b.name, b.prefix, _ = strings.Cut(strings.TrimSuffix(address[len(scheme):], "/")+"/", "/")
	b.client, err = newClient(dial)
	if err != nil {
		return nil, &Error{text: fmt.Sprintf("%s: %v", address, err)}
	}
	return b, nil
}

// protection is a Protection that has been parsed.
type protection struct {
	lock       time.Duration
	encryption encrypt.ServerSide // or nil
}

// Protect applies p to the objects that are created from now on. The error is that of ParseEncryption.
func (b *Bucket) Protect(p Protection) error {
	encryption, err := ParseEncryption(p.Encryption)
	if err == nil {
		b.protection.Store(&protection{p.Lock, encryption})
	}
	return err
}

// URL returns the address of a key. For an empty key it is that of the prefix.
func (b *Bucket) URL(key string) string { return scheme + path.Join(b.name, b.prefix, key) }

func newClient(dial Dial) (*minio.Client, error) {
	endpoint, err := url.Parse(Endpoint())
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || strings.Trim(endpoint.Path, "/") != "" {
		return nil, errors.New("AWS_ENDPOINT_URL is invalid; want http://HOST:PORT or https://HOST:PORT") // It may hold a secret.
	}
	styles := map[string]minio.BucketLookupType{"": minio.BucketLookupAuto, "path": minio.BucketLookupPath, "virtual": minio.BucketLookupDNS}
	style, ok := styles[os.Getenv("AWS_S3_ADDRESSING_STYLE")]
	if !ok {
		return nil, errors.New("AWS_S3_ADDRESSING_STYLE is invalid; want path or virtual")
	}
	transport, _ := minio.DefaultTransport(false) // Without its own TLS settings (false), it cannot fail.
	transport.DialContext = dial.watched          // These connections fail if no byte moves for stallTimeout.
	transport.ResponseHeaderTimeout = 0           // Such a timeout would run while the kernel still sends an upload.
	transport.IdleConnTimeout = stallTimeout / 2  // An idle connection is closed before it counts as stalled.
	transport.MaxIdleConnsPerHost = 128
	providers := []credentials.Provider{&credentials.EnvAWS{}, &credentials.EnvMinio{}, &credentials.FileAWSCredentials{}}
	if os.Getenv("AWS_EC2_METADATA_DISABLED") != "true" {
		providers = append(providers, &credentials.IAM{Client: &http.Client{Timeout: 3 * time.Second}})
	}
	region, defaultRegion := os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")
	return minio.New(endpoint.Host, &minio.Options{
		Creds: credentials.New(requiredCredentials{&credentials.Chain{Providers: providers}}), Secure: endpoint.Scheme == "https",
		Region: cmp.Or(region, defaultRegion), BucketLookup: style,
		Transport: &lazyCATransport{transport: transport, bundle: os.Getenv("AWS_CA_BUNDLE")}, MaxRetries: attempts,
	})
}

// A lazyCATransport reads the trusted certificates before its first request, and not in Open. So a missing file acts like a
// bucket that is down, and stops no capture.
type lazyCATransport struct {
	transport *http.Transport

	mu     sync.Mutex
	bundle string // the name of the file with the certificates; "" if there is none, or once it has been read
}

func (t *lazyCATransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.readBundle(); err != nil {
		return nil, err
	}
	return t.transport.RoundTrip(r)
}

func (t *lazyCATransport) readBundle() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bundle == "" {
		return nil
	}
	roots := x509.NewCertPool()
	if pem, _ := os.ReadFile(t.bundle); !roots.AppendCertsFromPEM(pem) {
		return fmt.Errorf("AWS_CA_BUNDLE is %s; want a readable file with PEM certificates", t.bundle)
	}
	t.transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	t.bundle = ""
	return nil
}

// requiredCredentials fails if no provider has credentials. The plain chain would continue with anonymous requests.
type requiredCredentials struct{ *credentials.Chain }

func (r requiredCredentials) RetrieveWithCredContext(c *credentials.CredContext) (credentials.Value, error) {
	value, err := r.Chain.RetrieveWithCredContext(c)
	if err == nil && (value.AccessKeyID == "" || value.SecretAccessKey == "") {
		err = errors.New("there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use ~/.aws/credentials or an instance role")
	}
	return value, err
}
