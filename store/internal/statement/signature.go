package statement

import (
	"bytes"
	"crypto/rand"
	"crypto/sha512"
	"encoding/pem"
	"errors"

	"golang.org/x/crypto/ssh"
)

// This file signs the text of a statement, and checks that signature. It uses the format of OpenSSH, so that an auditor can
// check a statement with `ssh-keygen -Y verify`, and need not trust moldtape.

// The signatures are those of `ssh-keygen -Y sign`; see PROTOCOL.sshsig of OpenSSH.
const (
	sigMagic     = "SSHSIG"
	sigVersion   = 1
	sigNamespace = "moldtape"
	sigHash      = "sha512"
	sigPEMType   = "SSH SIGNATURE"
)

// sigBlob follows the magic in the file.
type sigBlob struct {
	Version                   uint32
	Key                       []byte
	Namespace, Reserved, Hash string
	Signature                 []byte
}

// signedData returns what the key signs for a text with this SHA-512.
func signedData(sum []byte) []byte {
	fields := struct{ Namespace, Reserved, Hash, Sum string }{sigNamespace, "", sigHash, string(sum)}
	return append([]byte(sigMagic), ssh.Marshal(fields)...)
}

func encodeSignature(key ssh.PublicKey, s *ssh.Signature) []byte {
	blob := sigBlob{Version: sigVersion, Key: key.Marshal(), Namespace: sigNamespace, Hash: sigHash, Signature: ssh.Marshal(s)}
	return pem.EncodeToMemory(&pem.Block{Type: sigPEMType, Bytes: append([]byte(sigMagic), ssh.Marshal(blob)...)})
}

// Sign returns the content of the signature file of a text.
func Sign(key ssh.Signer, text []byte) ([]byte, error) {
	sum := sha512.Sum512(text)
	s, err := key.Sign(rand.Reader, signedData(sum[:]))
	if err != nil {
		return nil, err
	}
	return encodeSignature(key.PublicKey(), s), nil
}

var errSignature = errors.New("it is not the signature of the statement")

// checkSignature checks a signature file against the SHA-512 of a text, and against the
// fingerprint of a key. Only an auditor knows whether that is the right key.
func checkSignature(file, sum []byte, fingerprint string) error {
	block, _ := pem.Decode(file)
	var blob sigBlob
	var s ssh.Signature
	if block == nil || ssh.Unmarshal(bytes.TrimPrefix(block.Bytes, []byte(sigMagic)), &blob) != nil || ssh.Unmarshal(blob.Signature, &s) != nil {
		return errSignature
	}
	key, err := ssh.ParsePublicKey(blob.Key)
	if err != nil || ssh.FingerprintSHA256(key) != fingerprint || key.Verify(signedData(sum), &s) != nil {
		return errSignature
	}
	// OpenSSH also checks the fields that the signature does not cover, such as the version. So the file must be exactly what
	// Sign would write.
	wanted, _ := pem.Decode(encodeSignature(key, &s))
	if block.Type != wanted.Type || !bytes.Equal(block.Bytes, wanted.Bytes) {
		return errSignature
	}
	return nil
}
