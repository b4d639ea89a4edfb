package venues

import (
	"context"
	"errors"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file is the client of NYSE's request server. A request goes over TCP, where the server accepts or refuses it. The
// messages arrive on a multicast group, which source.go reads. A request must name the product and the channel. They come
// from the configuration, or else from the sequence reset with which the recording begins.
//
// A source fetches the gaps of one channel. s.link is the TCP connection and the quota, which all channels of one login share.
// s.backoff pauses this channel alone after a failure, and s.pending has the requests that wait for their messages.

var errNoNYSEChannel = errors.New("the recording lacks the reset that names its product and channel; add ,product=N,channel=N to the address")

// nyseSubjects says what a refusal is about. Any other status gets the zero value, aboutRange.
var nyseSubjects = map[recovery.NYSEStatus]subject{
	recovery.NYSENoSourceID: aboutLogin,
	recovery.NYSEDayQuota:   aboutRate,
	recovery.NYSENoChannel:  aboutChannel,
	recovery.NYSENoProduct:  aboutChannel,
}

func nyseHeader(c *connection) recovery.NYSEHeader {
	return recovery.NYSEHeader{Seq: c.sent.Add(1), Sent: now()}
}

// logInNYSE starts to read responses and to answer heartbeats. It sends no login, because each request carries the source
// ID.
func logInNYSE(_ context.Context, c *connection) error {
	c.frames.Split(recovery.SplitNYSE)
	c.listen(recovery.ParseNYSE, func(m recovery.Message) bool {
		if _, isHeartbeat := m.(recovery.NYSEHeartbeat); isHeartbeat {
			c.send(recovery.NYSEHeartbeatResponse{Header: nyseHeader(c), SourceID: c.login.User})
		}
		_, isResponse := m.(recovery.NYSEResponse)
		return isResponse
	})
	return nil
}

// requestNYSE sends one request within the quota of the link, and returns when the server has accepted or refused it.
func requestNYSE(ctx context.Context, s *source, req *query) error {
	channel, isKnown := s.cfg.Options.NYSEChannel()
	if !isKnown {
		// learn reads the value from the lowest stored packet of the recording, and caches it.
		channel, isKnown = learn(s, req, func(p moldcast.Piece) (recovery.NYSEChannel, bool) { return recovery.NYSEChannelOf(p.Msgs.Next()) })
	}
	if !isKnown {
		s.backoff.fail(errNoNYSEChannel, freeBackoff) // The pause is short, because this failure has cost no login.
		return errUnsent
	}
	// A spare request is not urgent, and may use only a part of the quota.
	return s.link.request(ctx, req.Spare, func(c *connection) error {
		request := recovery.NYSERequest{Header: nyseHeader(c), First: uint32(req.First), Last: uint32(req.Next - 1), SourceID: c.login.User, Channel: channel}
		c.send(request)
		response, err := await(ctx, c, func(r recovery.NYSEResponse) bool { return r.Request.Header.Seq == request.Header.Seq })
		if err != nil || response.Status == recovery.NYSEAccepted {
			return err
		}
		// The pause applies only to a refusal about the rate, and NYSE reports only its daily quota.
		return &refusal{text: response.Status.String(), about: nyseSubjects[response.Status], pause: dayPause}
	})
}

// noteUnavailable handles a datagram of the multicast group in which NYSE declares ranges unavailable. The open requests
// then stop waiting for those ranges.
func (s *source) noteUnavailable(d *mcast.Datagram) {
	messages, _ := recovery.ParseNYSE(d.Data) // The framing has checked it.
	for _, m := range messages {
		if u, ok := m.(recovery.NYSEUnavailable); ok && u.First > 0 {
			s.pending.lack(moldcast.Range{First: moldcast.Seq(u.First), Next: moldcast.Seq(u.Last) + 1})
		}
	}
}
