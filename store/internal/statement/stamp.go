package statement

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/digitorus/timestamp"
)

// MaxStamp bounds the answer of a timestamp authority, in bytes. Real ones have about 6 KB.
const MaxStamp = 1 << 20

// A Query requests the timestamp of one text; see RFC 3161, section 2.4.
type Query struct {
	Body []byte // in DER

	text  Hash
	nonce *big.Int
}

// NewQuery returns a query for the text with this hash.
func NewQuery(text Hash) (Query, error) {
	var random [8]byte
	rand.Read(random[:])
	q := Query{text: text, nonce: new(big.Int).SetBytes(random[:])}
	request := timestamp.Request{HashAlgorithm: crypto.SHA256, HashedMessage: text[:], Certificates: true, Nonce: q.nonce}
	var err error
	q.Body, err = request.Marshal()
	return q, err
}

// Check returns the time in an answer, if that answers this very query.
func (q Query) Check(answer []byte) (time.Time, error) {
	stamp, err := parseStamp(answer, q.text)
	if err != nil {
		return time.Time{}, err
	}
	if stamp.Nonce == nil || stamp.Nonce.Cmp(q.nonce) != 0 {
		return time.Time{}, errors.New("it answers another request")
	}
	return stamp.Time, nil
}

// parseStamp checks that a timestamp is for a text, and that its own certificate has signed
// it. Only an auditor knows whether to trust that certificate.
func parseStamp(answer []byte, text Hash) (stamp *timestamp.Timestamp, err error) {
	defer func() {
		if recover() != nil { // The library reads beyond the end of some malformed answers.
			err = errors.New("it is no valid timestamp")
		}
	}()
	stamp, err = timestamp.ParseResponse(answer)
	switch {
	case err != nil:
		return nil, fmt.Errorf("it is no valid timestamp (%.100s)", Printable(err.Error()))
	case len(stamp.Certificates) == 0: // The library has then checked no signature.
		return nil, errors.New("it lacks the certificate of its authority")
	case stamp.HashAlgorithm != crypto.SHA256 || !bytes.Equal(stamp.HashedMessage, text[:]):
		return nil, errors.New("it is the timestamp of another hash")
	}
	return stamp, nil
}
