// Package s3test gives a test an S3 server of its own, behind a proxy that records and
// disturbs requests.
//
// With MOLDTAPE_LONG, the server is versitygw. MOLDTAPE_VERSITYGW names the program.
// Without that, the go command builds the version in .ci/s3.mod, which takes a minute the
// first time. The other tests use gofakes3 in memory, which checks no signatures. Each test
// runs once in .ci/run, so one that needs a real server must call envtest.LongOnly.
package s3test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// The buckets of a server.
const (
	Plain  = "plain"  // has no versions
	Locked = "locked" // has versions and object lock; only long tests have it
)

// Domain is the server's name for host-style requests. It does not resolve, so
// a client must use the proxy as its HTTP_PROXY.
const Domain = "s3.invalid"

// The credentials of the server's only user.
const (
	AccessKey = "tester"
	SecretKey = "secret-of-the-tester"
)

// Object is one version of an object.
type Object = minio.ObjectInfo

// Server is an S3 server that ends with its test.
type Server struct {
	*Proxy
	Client *minio.Client // bypasses the proxy
	t      testing.TB
}

// program returns the path of versitygw, and builds it if necessary.
var program = sync.OnceValues(func() (string, error) {
	if name := os.Getenv("MOLDTAPE_VERSITYGW"); name != "" {
		return name, nil
	}
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", err
	}
	build := exec.Command("go", "tool", "-modfile=.ci/s3.mod", "-n", "versitygw")
	build.Dir, build.Stderr = filepath.Dir(string(module)), os.Stderr
	name, err := build.Output()
	return strings.TrimSpace(string(name)), err
})

// Start starts a server with empty buckets.
func Start(t testing.TB) *Server {
	t.Helper()
	if !envtest.Long() {
		return StartInMemory(t)
	}
	s := start(t, launch)
	s.check(s.Client.MakeBucket(t.Context(), Locked, minio.MakeBucketOptions{ObjectLocking: true}))
	return s
}

// StartInMemory starts gofakes3, also for a long test. It is faster, and accepts any encryption.
func StartInMemory(t testing.TB) *Server {
	t.Helper()
	return start(t, serveFromMemory)
}

func start(t testing.TB, serve func(t testing.TB, socket string)) *Server {
	t.Helper()
	// An abstract socket needs no free port and no short path.
	socket := "@moldtape-s3-" + rand.Text()
	serve(t, socket)
	transport := &http.Transport{
		DisableCompression: true,
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) },
	}
	s := &Server{Proxy: newProxy(t, transport), t: t}
	var err error
	s.Client, err = minio.New("localhost", &minio.Options{
		Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Region: "us-east-1", Transport: transport,
	})
	s.check(err)
	s.check(s.Client.MakeBucket(t.Context(), Plain, minio.MakeBucketOptions{}))
	return s
}

// serveFromMemory starts a server in this process.
func serveFromMemory(t testing.TB, socket string) {
	t.Helper()
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	fake := gofakes3.New(s3mem.New()).Server()
	server := &http.Server{ErrorLog: silent, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") == "":
			refuse(w, http.StatusForbidden, "AccessDenied")
		case r.URL.Query().Has("object-lock"): // gofakes3 would answer with a listing.
			refuse(w, http.StatusNotFound, "ObjectLockConfigurationNotFoundError")
		default:
			fake.ServeHTTP(w, r)
		}
	})}
	go func() { _ = server.Serve(listener) }() // Close ends it.
	t.Cleanup(func() { server.Close() })
}

// refuse answers with an error in the XML of S3.
func refuse(w http.ResponseWriter, status int, code string) {
	http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
}

// launch starts versitygw and waits until it listens.
func launch(t testing.TB, socket string) {
	t.Helper()
	name, err := program()
	if err != nil {
		t.Fatalf("cannot build versitygw: %v; set MOLDTAPE_VERSITYGW to the program", err)
	}
	// With a sidecar directory, the file system needs no extended attributes.
	cmd := exec.Command(name, "--port", socket, "--access", AccessKey, "--secret", SecretKey, "--quiet",
		"--virtual-domain", Domain, "posix", "--sidecar", t.TempDir(), "--versioning-dir", t.TempDir(), t.TempDir())
	var output bytes.Buffer
	cmd.Env = []string{}
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started, ended := make(chan error), make(chan struct{})
	go func() {
		// Linux kills the program (Pdeathsig) when the thread that has started it ends. So this goroutine keeps that thread.
		runtime.LockOSThread()
		defer close(ended)
		started <- cmd.Start()
		_ = cmd.Wait()
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); <-ended })
	for {
		if conn, err := net.Dial("unix", socket); err == nil {
			conn.Close()
			return
		}
		select {
		case <-ended:
			t.Fatalf("versitygw has ended: %s", &output)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (s *Server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// Env returns the variables that lead a client to the proxy, as NAME=VALUE.
func (s *Server) Env() []string {
	return []string{
		"AWS_ENDPOINT_URL=" + s.URL, "AWS_REGION=us-east-1", "AWS_EC2_METADATA_DISABLED=true",
		"AWS_ACCESS_KEY_ID=" + AccessKey, "AWS_SECRET_ACCESS_KEY=" + SecretKey,
	}
}

// TLS opens a second port of the proxy. It returns the URL and a PEM file with its certificate.
func (s *Server) TLS() (url, certificate string) {
	s.t.Helper()
	front := s.newFront(s.t)
	front.StartTLS()
	certificate = filepath.Join(s.t.TempDir(), "ca.pem")
	block := &pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}
	s.check(os.WriteFile(certificate, pem.EncodeToMemory(block), 0o600))
	return front.URL, certificate
}

// Objects returns the objects whose keys end with suffix, in order of their keys.
// In the bucket Locked, it returns each version and each delete marker.
func (s *Server) Objects(bucket, suffix string) (objects []Object) {
	s.t.Helper()
	options := minio.ListObjectsOptions{Recursive: true, WithVersions: bucket == Locked}
	for object := range s.Client.ListObjectsIter(s.t.Context(), bucket, options) {
		s.check(object.Err)
		if strings.HasSuffix(object.Key, suffix) {
			objects = append(objects, object)
		}
	}
	return objects
}

// Unfinished returns the number of multipart uploads that are neither completed nor removed.
func (s *Server) Unfinished(bucket string) (n int) {
	s.t.Helper()
	for upload := range s.Client.ListIncompleteUploads(s.t.Context(), bucket, "", true) {
		s.check(upload.Err)
		n++
	}
	return n
}

// Rewrite replaces the content of an object with the result of change. A result
// of nil deletes the object.
func (s *Server) Rewrite(bucket, key string, change func([]byte) []byte) {
	s.t.Helper()
	content, _ := s.read(bucket, key)
	content = change(content)
	if content == nil {
		s.check(s.Client.RemoveObject(s.t.Context(), bucket, key, minio.RemoveObjectOptions{}))
		return
	}
	s.Put(bucket, key, content)
}

// Read returns the content of an object.
func (s *Server) Read(bucket, key string) []byte {
	s.t.Helper()
	content, _ := s.read(bucket, key)
	return content
}

// Remove deletes an object, and returns its content.
func (s *Server) Remove(bucket, key string) []byte {
	s.t.Helper()
	content, _ := s.read(bucket, key)
	s.check(s.Client.RemoveObject(s.t.Context(), bucket, key, minio.RemoveObjectOptions{}))
	return content
}

// Corrupt changes the content of an object, and keeps its metadata. So only a read shows it.
func (s *Server) Corrupt(bucket, key string, change func([]byte) []byte) {
	s.t.Helper()
	content, info := s.read(bucket, key)
	s.write(bucket, key, change(content), minio.PutObjectOptions{UserMetadata: info.UserMetadata})
}

// Put stores an object without metadata.
func (s *Server) Put(bucket, key string, content []byte) {
	s.t.Helper()
	s.write(bucket, key, content, minio.PutObjectOptions{})
}

// RemoveVersion deletes one version of an object for good.
func (s *Server) RemoveVersion(bucket string, o Object) {
	s.t.Helper()
	s.check(s.Client.RemoveObject(s.t.Context(), bucket, o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID}))
}

func (s *Server) read(bucket, key string) ([]byte, Object) {
	s.t.Helper()
	object, err := s.Client.GetObject(s.t.Context(), bucket, key, minio.GetObjectOptions{})
	s.check(err)
	defer object.Close()
	info, err := object.Stat()
	s.check(err)
	content, err := io.ReadAll(object)
	s.check(err)
	return content, info
}

func (s *Server) write(bucket, key string, content []byte, options minio.PutObjectOptions) {
	s.t.Helper()
	_, err := s.Client.PutObject(s.t.Context(), bucket, key, bytes.NewReader(content), int64(len(content)), options)
	s.check(err)
}
