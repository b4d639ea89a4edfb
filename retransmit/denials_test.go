package retransmit

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// The attempts count across connections. During the block, even the right password
// is refused.
func TestManyWrongPasswordsBlockAnAddressForAWhile(t *testing.T) {
	users := NewUsers(recovery.Login{User: "ann", Password: "secret"})
	v := &tape{first: 1, head: 10, end: 10}
	world(t, v, StreamConfig{Users: users, Readers: 100}, func(t *testing.T, s *StreamServer, p *pipes) {
		login := func(password string) *client {
			return connect(p, soup.Login{User: "ann", Password: password, Session: day1, Seq: 1}).run(nil)
		}
		var all sync.WaitGroup
		for i := range 50 {
			if i == denyBurst-1 {
				login("secret").check(t, 1, 10)
			}
			all.Go(func() { login("guess") })
			synctest.Wait()
		}
		if c := login("secret"); !errors.As(c.err, new(*soup.RejectedError)) {
			t.Errorf("the right password was not refused: %v", c.err)
		}
		all.Wait()
		time.Sleep(2 * time.Second)
		login("secret").check(t, 1, 10)
		synctest.Wait()
		if st := s.Stats(); st.Ends[StreamUnauthorised] != 51 || st.Ends[StreamComplete] != 2 {
			t.Errorf("%+v", st)
		}
	})
}
