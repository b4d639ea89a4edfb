package publisher

import (
	"net"
	"net/netip"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/late"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// answerRequests resends messages from the sender's ring of the newest ones, until the socket is closed. A request that it
// cannot or may not answer gets no reply, because MoldUDP64 has none for that.
func (p *Publisher) answerRequests() {
	limits := p.cfg.Advanced.Rates
	limits.Allow = p.cfg.Allow
	admitter := admit.New(limits) // checks the network and the rate of each client
	warning := rate.Sometimes{Interval: warnEvery}
	var in, out [mcast.BatchSize]mcast.Datagram
	for {
		n, err := p.requests.ReadBatch(in[:])
		if err != nil {
			return
		}
		now, answers := p.clock.Now(), 0
		for _, d := range in[:n] {
			r, err := moldcast.ParseRequest(d.Data)
			if err != nil {
				continue
			}
			switch verdict, answer := admitter.Admit(now, d.Src), &out[answers]; {
			case verdict == admit.NotAllowed:
				warning.Do(func() {
					p.lossLog.Warn("a request from outside the allowed networks is not answered", "from", d.Src,
						"help", "to answer this client, add its network to the setting allow")
				})
			case verdict == admit.Admitted && p.answer(answer, r, d.Src.Addr()):
				answer.Dst = d.Src
				answer.Local = d.Local // The answer comes from the address to which the request was sent.
				admitter.Answered(now, d.Src.Addr(), len(answer.Data))
				answers++
			}
		}
		sent, err := p.requests.WriteBatch(out[:answers])
		if err != nil && err != net.ErrClosed {
			warning.Do(func() { p.cfg.Log.Warn("an answer could not be sent", "err", err) })
		}
		p.locked(func() {
			p.totals.Requests += uint64(n)
			p.totals.Answered += uint64(sent)
		})
	}
}

// answer puts the packet for r into out. It returns false if the ring lacks the first message.
func (p *Publisher) answer(out *mcast.Datagram, r moldcast.Request, client netip.Addr) bool {
	if r.Session != p.session {
		return false
	}
	p.mu.Lock()
	// The count of messages is known only after they are appended, so the header is then written again in place.
	header := moldcast.AppendHeader(out.Data[:0], r.Session, r.First, 0)
	packet, n := p.sender.Append(header, r.First, int(r.Count), moldcast.PayloadSize(p.sender.Config().MTU)-len(header))
	expired := p.sender.Expired()
	p.mu.Unlock()
	out.Data = packet // The next answer reuses the buffer, also after a refusal.
	if n == 0 {
		p.late.Check(late.Request{Client: client, Session: r.Session, Wanted: r.Range(), Expired: expired})
		return false
	}
	moldcast.AppendHeader(packet[:0], r.Session, r.First, uint16(n))
	return true
}
