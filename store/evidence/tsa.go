package evidence

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/moldtape/moldtape/store/internal/statement"
)

// tsaTimeout bounds one request with its answer.
const tsaTimeout = 30 * time.Second

// A TSA is a timestamp authority that speaks RFC 3161 over HTTP; see its section 3.4. It gets only the hash of a statement, and
// signs that with its own time. This proves that the statement existed then, which the operator's key alone cannot.
type TSA struct{ url *url.URL }

// ParseTSA reads an http:// or https:// URL. It may have a user and a password.
func ParseTSA(address string) (*TSA, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return nil, errors.New("want the http:// or https:// URL of a timestamp authority") // The address may have a password.
	}
	return &TSA{u}, nil
}

// String returns the URL without the parts that may hold a secret.
func (t *TSA) String() string { return t.url.Scheme + "://" + t.url.Host }

// stamp requests a timestamp for the hash of a statement. It returns the authority's answer, which the caller stores, and the
// time and the issuer that it has read from it.
func (t *TSA) stamp(ctx context.Context, text statement.Hash) ([]byte, statement.Stamp, error) {
	query, err := statement.NewQuery(text)
	if err != nil {
		return nil, statement.Stamp{}, err
	}
	answer, err := t.post(ctx, query.Body)
	if err != nil {
		return nil, statement.Stamp{}, fmt.Errorf("the timestamp authority %v has failed: %w", t, err)
	}
	stamped, err := query.Check(answer)
	if err != nil {
		return nil, statement.Stamp{}, fmt.Errorf("the answer of the timestamp authority %v is refused: %w", t, err)
	}
	return answer, stamped, nil
}

func (t *TSA) post(ctx context.Context, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, t.url.String(), bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("its URL is invalid")
	}
	request.Header.Set("Content-Type", "application/timestamp-query")
	request.Close = true
	client := http.Client{Timeout: tsaTimeout}
	response, err := client.Do(request)
	if err != nil {
		return nil, errors.Unwrap(err) // The outer error repeats the URL.
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answers with HTTP status %d", response.StatusCode)
	}
	return io.ReadAll(io.LimitReader(response.Body, statement.MaxStamp))
}
