package live

import (
	"context"
	"net"
	"testing"
)

// SetDial makes relays connect in memory until the test ends.
func SetDial(t *testing.T, dial func(context.Context, string, string) (net.Conn, error)) {
	before := dialTCP
	dialTCP = dial
	t.Cleanup(func() { dialTCP = before })
}
