package evidence

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/crypto/ssh"
)

// A Key signs statements. It is an SSH key, so that an auditor can check the signatures with `ssh-keygen -Y verify`.
type Key struct{ signer ssh.Signer }

// Fingerprint returns what `ssh-keygen -l` prints, such as "SHA256:uJ8…".
func (k Key) Fingerprint() string { return ssh.FingerprintSHA256(k.signer.PublicKey()) }

// ReadKey reads a private Ed25519 key of ssh-keygen. It refuses a key that has a passphrase,
// that its group can change, or that other users can access. The group may read it, because the
// credentials of systemd and the secrets of Kubernetes have such a mode.
func ReadKey(name string) (Key, error) {
	const create = "create one with `ssh-keygen -t ed25519 -N '' -f FILE`"
	const groupWriteOrAnyOther = 0o027
	info, err := os.Stat(name)
	if err != nil {
		return Key{}, fmt.Errorf("the key does not exist or cannot be read: %w; run the command as its owner, or %s", err, create)
	}
	content, err := os.ReadFile(name)
	if err != nil {
		return Key{}, fmt.Errorf("the key cannot be read: %w; name the file of the private key, and run the command as its owner", err)
	}
	signer, err := ssh.ParsePrivateKey(content)
	_, isEncrypted := errors.AsType[*ssh.PassphraseMissingError](err)
	switch {
	case isEncrypted:
		return Key{}, fmt.Errorf("the key %s is encrypted, and a timer cannot type a passphrase; remove it with `ssh-keygen -p -N '' -f %[1]s`", name)
	case err != nil:
		return Key{}, fmt.Errorf("%s is no private key of OpenSSH; name the file without .pub, or %s", name, create)
	case signer.PublicKey().Type() != ssh.KeyAlgoED25519:
		return Key{}, fmt.Errorf("the key %s has the type %s, and statements need Ed25519; %s", name, signer.PublicKey().Type(), create)
	case info.Mode().Perm()&groupWriteOrAnyOther != 0:
		return Key{}, fmt.Errorf("the key %s has mode %04o, so its group can change it or other users can access it; run `chmod 600 %[1]s`, or provide it with mode 0440", name, info.Mode().Perm())
	}
	return Key{signer}, nil
}
