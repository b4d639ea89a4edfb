package venue

import (
	"bytes"
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// This file imitates GLIMPSE, Nasdaq's snapshot service. A client logs in over SoupBinTCP and receives all open orders as
// ITCH messages. The last message has the sequence number at which the client joins the live feed.
//
// A conn is the TCP connection of one client. c.read returns its next frame, and fails at a deadline. After the login,
// c.converse reads the client's frames and sends a heartbeat each second, until the client logs out or stays silent for too
// long.

// serveGlimpse sends a snapshot that is at least as new as the login, and then heartbeats until the client leaves.
func (c *conn) serveGlimpse() error {
	var login *soup.Login
	for deadline := time.Now().Add(stepTime); login == nil; {
		frame, err := c.read(deadline)
		if err != nil {
			return err
		}
		const loggedIn = false
		login, err = parseSoup(frame, loggedIn)
		if err != nil {
			return err
		}
	}
	if err := c.server.access.LogIn(c.socket, recovery.Login{User: login.User, Password: login.Password}); err != nil {
		c.send(soup.AppendRejected(nil, soup.NotAuthorised))
		return err
	}
	rec, ok := c.server.recordingNamed(login.Session)
	if !ok {
		c.send(soup.AppendRejected(nil, soup.SessionNotAvailable))
		return errChannel
	}
	present := rec.present()                           // the position in the feed that the snapshot must reach
	c.send(soup.AppendAccepted(nil, rec.session(), 1)) // The messages of each snapshot are numbered from 1.
	c.postponeBeat()
	c.beginSnapshot(present, encodeGlimpse) // Another goroutine sends it.
	handle := func(frame []byte) error {
		const loggedIn = true
		_, err := parseSoup(frame, loggedIn)
		return err
	}
	return c.converse(login.Silence(), handle, func() { c.send(soup.AppendHeartbeat(nil)) })
}

// parseSoup parses a frame of the client. It returns io.EOF for a logout, and a nil login for other frames, such as a
// heartbeat.
func parseSoup(frame []byte, loggedIn bool) (*soup.Login, error) {
	login, logout, err := soup.ReadFrame(bytes.NewReader(frame), loggedIn)
	if logout {
		return nil, io.EOF
	}
	return login, err
}

// recordingNamed returns the recording of a session. A blank name means the first recording.
func (s *Server) recordingNamed(name moldcast.Session) (Recording, bool) {
	for _, rec := range s.cfg.Recordings() {
		if soup.SameName(name, soup.Blank) || soup.SameName(name, rec.session()) {
			return rec, true
		}
	}
	return Recording{}, false
}

// encodeGlimpse passes each message of a snapshot to emit, as a SoupBinTCP frame. An image is the state of all order books.
func encodeGlimpse(image *book.Image, emit func(frame []byte)) {
	var frame []byte
	recovery.Glimpse(image, func(message []byte) {
		frame = soup.AppendMessage(frame[:0], message)
		emit(frame)
	})
}
