package retransmit

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// An address may try ten wrong passwords, and then one a second.
const (
	denyBurst = 10
	denyAfter = time.Second
)

// The errors of Users.Check.
var (
	ErrLogin = errors.New("the login is wrong, or there were too many attempts")
	ErrSubID = errors.New("the session sub ID is unknown") // The user and the password are right.
)

// Users lists who may log in to a server, whatever its protocol is. A nil *Users
// accepts every login. It is safe for concurrent use.
type Users struct {
	read  func() ([]user, error) // is called at each login
	log   *slog.Logger           // for the errors of read
	clock mcast.Clock

	mu    sync.Mutex
	tries *admit.Buckets // a token bucket for each address; a failed login takes a token
}

type user struct {
	name  string
	subID string // the session sub ID, which only the logins of Cboe have
	salt  string
	hash  [sha256.Size]byte // of the salt followed by the password
}

// NewUsers returns the Users that have these logins.
func NewUsers(logins ...recovery.Login) *Users {
	read := func() ([]user, error) { return hashed(logins), nil }
	return &Users{read: read, clock: mcast.NewClock(), tries: admit.NewBuckets(1/denyAfter.Seconds(), denyBurst)}
}

func hashed(logins []recovery.Login) (list []user) {
	for _, l := range logins {
		list = append(list, user{name: l.User, subID: l.SubID, hash: sha256.Sum256([]byte(l.Password))})
	}
	return list
}

// ReadUsers reads the users of recovery streams. Each line of the file is USER:SALT:HASH.
func ReadUsers(file string, log *slog.Logger) (*Users, error) {
	return usersInFile(log, func() ([]user, error) { return readHashes(file) })
}

// ReadVenueUsers reads the users of a venue's protocol; see ReadVenueLogins.
func ReadVenueUsers(feed, file string, log *slog.Logger) (*Users, error) {
	return usersInFile(log, func() ([]user, error) {
		logins, err := ReadVenueLogins(feed, file)
		return hashed(logins), err
	})
}

// usersInFile returns Users that call read at each login, so a change of the file needs no restart. While the file is
// wrong, nobody may log in. The error is that of a first read.
func usersInFile(log *slog.Logger, read func() ([]user, error)) (*Users, error) {
	u := NewUsers()
	u.read = read
	u.log = log
	_, err := read()
	return u, err
}

// HavePasswords reports whether nobody can log in without a password. The login of NYSE has none, and that of Cboe need not.
// Such a login tells clients apart, but is no secret.
func (u *Users) HavePasswords() bool {
	if u == nil {
		return false
	}
	list, err := u.read()
	if err != nil { // While the file is wrong, nobody may log in.
		return true
	}
	return !slices.ContainsFunc(list, func(x user) bool { return x.hash == sha256.Sum256([]byte(x.salt)) })
}

func readHashes(file string) (list []user, err error) {
	const form = "USER:SALT:HASH"
	err = readLines(file, "lines "+form, func(line string) error {
		name, rest, _ := strings.Cut(line, ":")
		salt, digits, _ := strings.Cut(rest, ":")
		hash, err := hex.DecodeString(digits)
		switch {
		case err != nil || len(hash) != sha256.Size:
			return errors.New("want " + form + ", where HASH is the SHA-256 of SALT and password in 64 hexadecimal digits")
		case salt == "":
			return errors.New("SALT is empty; want " + form)
		case slices.ContainsFunc(list, func(earlier user) bool { return earlier.name == name }):
			return fmt.Errorf("user %q is listed twice", name)
		}
		list = append(list, user{name: name, salt: salt, hash: [sha256.Size]byte(hash)})
		return checkLogin(name, "") // The file has no password, so only the name is checked.
	})
	return list, err
}

// Check returns nil if a login is listed. An address that has failed too often
// is refused even with the right password.
func (u *Users) Check(host netip.Addr, l recovery.Login) error {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	now := u.clock.Now()
	tries := u.tries.Of(now, host)
	if tries.Wait(now) > 0 {
		return ErrLogin
	}
	list, err := u.read()
	if err != nil {
		u.log.Error("a login is refused, because the file of logins is wrong", "err", err)
		list = nil // The lines before the error do not count either.
	}
	err = match(list, l)
	if err != nil {
		tries.Take(now)
	}
	return err
}

// match looks for a login in the list. It hashes and compares the password for every user, so the duration of a refusal
// does not reveal whether the user exists.
func match(list []user, l recovery.Login) error {
	err := ErrLogin
	for _, listed := range list {
		hash := sha256.Sum256([]byte(listed.salt + l.Password))
		samePassword := subtle.ConstantTimeCompare(hash[:], listed.hash[:]) == 1
		if !samePassword || listed.name != l.User {
			continue
		}
		if listed.subID == l.SubID {
			return nil
		}
		err = ErrSubID
	}
	return err
}
