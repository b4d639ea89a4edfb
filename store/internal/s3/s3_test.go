package s3

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
)

// These tests need no S3 server. Those of store/bucket use one.

func TestCheckURL(t *testing.T) {
	for address, valid := range map[string]bool{
		"s3://tape": true, "s3://tape/": true, "s3://tape/a/b/": true,
		"tape/a": false, "s3://": false, "s3:///a": false, "s3://t": false, "s3://ta pe": false,
		"s3://tape//a": false, "s3://tape/a/../b": false, "s3://tape/.": false,
	} {
		Equal(t, address, CheckURL(address) == nil, valid)
	}
}

// Only an object that a listing lacks may count as lost.
func TestErrorsMatchWhatTheyMean(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL_S3", "http://store.invalid")
	t.Setenv("AWS_S3_ADDRESSING_STYLE", "")
	t.Setenv("AWS_CA_BUNDLE", "")
	b := Must(Open("s3://tape/a/", nil, Protection{}, nil))
	Check(b.explain("read", "key", nil))
	for _, c := range []struct {
		cause error
		want  string
	}{
		{minio.ErrorResponse{Code: minio.NoSuchKey}, "unavailable"},
		{errAbsent, "lost"},
		{minio.ErrorResponse{Code: minio.NoSuchVersion}, "unavailable"},
		{minio.ErrorResponse{Code: minio.NoSuchBucket}, "unavailable"},
		{minio.ErrorResponse{StatusCode: 403}, "unavailable forbidden"},
		{fs.ErrNotExist, "unavailable"}, // a missing file of credentials
		{context.Canceled, "unavailable canceled"},
	} {
		err := b.explain("read", "key", c.cause)
		var got []string
		if disk.LostForGood(err) {
			got = append(got, "lost")
		}
		if errors.Is(err, disk.ErrUnavailable) {
			got = append(got, "unavailable")
		}
		if errors.Is(err, context.Canceled) {
			got = append(got, "canceled")
		}
		if e, ok := errors.AsType[*Error](err); ok && e.Forbidden {
			got = append(got, "forbidden")
		}
		Equal(t, err.Error(), strings.Join(got, " "), c.want)
		Equal(t, "names the object", strings.Contains(err.Error(), "s3://tape/a/key"), true)
	}
}

func TestListingSaysIfItMayNotSeeOldVersions(t *testing.T) {
	for code, status := range map[string]int{minio.AccessDenied: 403, minio.NotImplemented: 501} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("versioning") {
				http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
				return
			}
			fmt.Fprint(w, "<ListBucketResult></ListBucketResult>")
		}))
		defer server.Close()
		b := openAt(t, server, "")
		hasWarned := false
		b.HidesVersions = func() { hasWarned = true }
		Must(b.List(t.Context(), ""))
		Equal(t, "the warning after "+code, hasWarned, code == minio.AccessDenied)
	}
}

func openAt(t *testing.T, server *httptest.Server, bundle string) *Bucket {
	for name, value := range map[string]string{
		"ENDPOINT_URL_S3": server.URL, "REGION": "test", "ACCESS_KEY_ID": "id", "SECRET_ACCESS_KEY": "secret",
		"S3_ADDRESSING_STYLE": "", "CA_BUNDLE": bundle,
	} {
		t.Setenv("AWS_"+name, value)
	}
	return Must(Open("s3://tape/a/", nil, Protection{}, nil))
}

func TestABucketIsOnlyUnavailableUntilItsCertificatesAppear(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("versioning") {
			fmt.Fprint(w, "<VersioningConfiguration/>")
		} else {
			fmt.Fprint(w, "<ListBucketResult/>")
		}
	}))
	defer server.Close()
	bundle := filepath.Join(t.TempDir(), "late.pem")
	b := openAt(t, server, bundle)
	if _, err := b.List(t.Context(), ""); !errors.Is(err, disk.ErrUnavailable) || !strings.Contains(err.Error(), bundle) {
		t.Errorf("the error is %v", err)
	}
	Check(os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o644))
	Must(b.List(t.Context(), ""))
}

var quiet = slog.New(slog.DiscardHandler)

// fetches reads a chunk, whose content is its name, and reports whether it was fetched.
func fetches(t *testing.T, c *Cache, name string) (fetched bool) {
	t.Helper()
	data := Must(c.get(name, func() ([]byte, error) {
		fetched = true
		return []byte(name), nil
	}))
	Equal(t, "chunk", string(data), name)
	return fetched
}

func TestReadersShareOneFetch(t *testing.T) {
	c := NewCache("", 0, quiet)
	began, answer := make(chan struct{}), make(chan struct{})
	c.prefetch("a", func() ([]byte, error) {
		close(began)
		<-answer
		return []byte("a"), nil
	})
	<-began
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			data, err := c.get("a", func() ([]byte, error) { return nil, errors.New("a second fetch") })
			if string(data) != "a" {
				t.Errorf("got %q, %v", data, err)
			}
		})
	}
	close(answer)
	readers.Wait()
}

func TestFailedFetchIsRepeated(t *testing.T) {
	c := NewCache(t.TempDir(), 1<<20, quiet)
	_, err := c.get("a", func() ([]byte, error) { return []byte("half"), io.ErrUnexpectedEOF })
	WantError(t, err, io.ErrUnexpectedEOF)
	Equal(t, "the first read fetches", fetches(t, c, "a"), true)
	Equal(t, "the second read fetches", fetches(t, c, "a"), false)
	c.remove("a")
	Equal(t, "fetched after remove", fetches(t, c, "a"), true)
}

func TestDamagedChunkFileIsFetchedAgain(t *testing.T) {
	dir := t.TempDir()
	inNewProcess := func() bool { return fetches(t, NewCache(dir, 1<<20, quiet), "a") }
	inNewProcess()
	name := filepath.Join(dir, "chunks", "a")
	file := Must(os.ReadFile(name))
	for at := range file {
		for _, damaged := range [][]byte{Flipped(file, 8*at), file[:at]} {
			Check(os.WriteFile(name, damaged, 0o600))
			Equal(t, "the first new process fetches", inNewProcess(), true)
			Equal(t, "the second new process fetches", inNewProcess(), false)
		}
	}
}

func TestCacheKeepsItsSizeAndTheChunksThatWereUsedLast(t *testing.T) {
	const size = 20 * diskBlock
	dir := t.TempDir()
	c := NewCache(dir, size, quiet)
	for i := range 50 {
		name := fmt.Sprint(i)
		fetches(t, c, name)
		Check(os.Chtimes(filepath.Join(c.dir, name), time.Time{}, time.Unix(int64(i+1), 0)))
		Equal(t, "the chunk in use was fetched", fetches(t, NewCache(dir, size, quiet), "0"), false)
		if files := len(Must(os.ReadDir(c.dir))); files*diskBlock > size {
			t.Fatalf("the cache has %d files", files)
		}
	}
	c = NewCache(dir, size, quiet)
	Equal(t, "object 40 is fetched again", fetches(t, c, "40"), false)
	Equal(t, "object 1 is fetched again", fetches(t, c, "1"), true)
}

func TestUnwritableCacheWarnsOnce(t *testing.T) {
	var log strings.Builder
	c := NewCache(os.DevNull, 1<<20, slog.New(slog.NewTextHandler(&log, nil)))
	fetches(t, c, "a")
	fetches(t, c, "b")
	Equal(t, "warnings", strings.Count(log.String(), "\n"), 1)
}
