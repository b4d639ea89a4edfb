package credentials

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/moldtape/moldtape/moldcast/recovery"
)

// ReadVenueLogins reads the logins of a venue's protocol, one on each line. There is at least one.
func ReadVenueLogins(feed, name string) (logins []recovery.Login, err error) {
	if _, err := os.Stat(name); err != nil && strings.Contains(name, ":") { // The name may be the login itself.
		return nil, fmt.Errorf("%w; want the name of a file after login=", errors.Unwrap(err))
	}
	err = lines(name, func(line string) error {
		login, err := recovery.ParseLogin(feed, line)
		logins = append(logins, login)
		return err
	})
	if err == nil && len(logins) == 0 {
		err = fmt.Errorf("%s is empty; want a login on each line", name)
	}
	return logins, err
}
