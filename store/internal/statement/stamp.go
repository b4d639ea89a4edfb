package statement

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/digitorus/timestamp"
)

// This file requests and checks the timestamps of statements (RFC 3161). The owner of an archive has the signing key, and
// could sign changed statements with old dates. A timestamp of an outside authority proves that a text existed at its time.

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

// A Stamp describes a timestamp.
type Stamp struct {
	Time   time.Time // in UTC
	Issuer string    // the name and the key ID of whoever has certified the authority

	nonce *big.Int
}

// Check accepts an answer only if it answers this very query.
func (q Query) Check(answer []byte) (Stamp, error) {
	stamp, err := parseStamp(answer, q.text)
	if err == nil && (stamp.nonce == nil || stamp.nonce.Cmp(q.nonce) != 0) {
		return Stamp{}, errors.New("it answers another request")
	}
	return stamp, err
}

// parseStamp checks that a timestamp is for a text, and that its own certificate has signed
// it. Only an auditor knows whether to trust that certificate.
func parseStamp(answer []byte, text Hash) (stamp Stamp, err error) {
	defer func() {
		if recover() != nil { // A capture reads these files too, and must survive a fault of the library.
			err = errors.New("it is no valid timestamp")
		}
	}()
	parsed, err := parseResponse(answer)
	if err != nil {
		return stamp, fmt.Errorf("it is no valid timestamp of RFC 3161 (%.100s)", Printable(err.Error()))
	}
	// Without a certificate, the library has checked no signature.
	i := slices.IndexFunc(parsed.Certificates, mayStamp)
	if i < 0 {
		return stamp, errors.New("it lacks the certificate of a timestamp authority")
	}
	if parsed.HashAlgorithm != crypto.SHA256 || !bytes.Equal(parsed.HashedMessage, text[:]) {
		return stamp, errors.New("it is the timestamp of another hash")
	}
	signer := parsed.Certificates[i]
	issuer := Printable(fmt.Sprintf("%v (key ID %x)", signer.Issuer, signer.AuthorityKeyId))
	return Stamp{Time: parsed.Time.UTC(), Issuer: issuer, nonce: parsed.Nonce}, nil
}

// parseResponse also accepts the status grantedWithMods, which the library refuses; see RFC 3161, section 2.4.2.
func parseResponse(answer []byte) (*timestamp.Timestamp, error) {
	var response struct {
		Info  struct{ Status timestamp.Status }
		Token asn1.RawValue
	}
	_, err := asn1.Unmarshal(answer, &response)
	if err == nil && response.Info.Status == timestamp.GrantedWithMods {
		return timestamp.Parse(response.Token.FullBytes)
	}
	return timestamp.ParseResponse(answer)
}

// mayStamp reports whether a certificate has the key usage of RFC 3161, section 2.3.
func mayStamp(c *x509.Certificate) bool {
	return slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageTimeStamping)
}
