package evidence_test

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/moldtape/moldtape/store/evidence"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestEachUnusableKeyGetsItsOwnAdvice(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(nil)
	good := pem.EncodeToMemory(Must(ssh.MarshalPrivateKey(private, "")))
	other := Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	for _, c := range []struct {
		want    string
		content []byte
		mode    os.FileMode
	}{
		{"is encrypted", pem.EncodeToMemory(Must(ssh.MarshalPrivateKeyWithPassphrase(private, "", []byte("word")))), 0o600},
		{"has mode 0660", good, 0o660},
		{"has mode 0444", good, 0o444},
		{"has mode 0602", good, 0o602},
		{"name the file without .pub", ssh.MarshalAuthorizedKey(Must(ssh.NewPublicKey(public))), 0o644},
		{"is no private key", good[:len(good)/2], 0o600},
		{"statements need Ed25519", pem.EncodeToMemory(Must(ssh.MarshalPrivateKey(other, ""))), 0o600},
	} {
		name := filepath.Join(t.TempDir(), "key")
		Check(os.WriteFile(name, c.content, 0o600))
		Check(os.Chmod(name, c.mode))
		_, err := evidence.ReadKey(name)
		wantText(t, err, name, c.want)
	}
	provided := filepath.Join(t.TempDir(), "key")
	Check(os.WriteFile(provided, good, 0o600))
	Check(os.Chmod(provided, 0o440))
	Must(evidence.ReadKey(provided))
	_, err := evidence.ReadKey(filepath.Join(t.TempDir(), "key"))
	wantText(t, err, "does not exist", "ssh-keygen -t ed25519")
}
