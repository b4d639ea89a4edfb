package node

import (
	"fmt"
	"net/netip"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast/publisher"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/retransmit"
)

// A Publisher sends one session, and answers requests from its ring.
type Publisher struct {
	*publisher.Publisher
	Ready Ready

	sockets    []mcast.Socket
	server     *retransmit.Server // nil without retransmit_listen
	stopServer func() error
}

// Published is the summary of a Publisher.
type Published struct {
	publisher.Summary
	Requests uint64 `json:"requests"`
	Answered uint64 `json:"answered"`
}

// OpenPublisher adds the keys to cfg and opens the sockets. Requests are answered until Close.
func OpenPublisher(keys *config.Config, group netip.AddrPort, cfg publisher.Config) (*Publisher, error) {
	cfg.Sender.MTU = keys.MTU
	cfg.Sender.Heartbeat = keys.Defaults.HeartbeatInterval
	cfg.Gate, cfg.GateTimeout = keys.Gate, keys.GateTimeout
	out, err := mcast.Dial(mcast.SendConfig{Addr: group, Interface: keys.Defaults.Interface, TTL: keys.TTL, Log: cfg.Log})
	if err != nil {
		return nil, fmt.Errorf("group %v: %w", group, err)
	}
	cfg.Out = out
	p := &Publisher{sockets: []mcast.Socket{out}}
	if keys.Quorum > 0 {
		err = p.listenAcks(keys, &cfg)
	}
	if err == nil {
		p.Publisher, err = publisher.New(cfg)
	}
	if err == nil && keys.RetransmitListen != "" {
		p.server, err = ListenRequests(keys.Requests, retransmit.Config{Sessions: retransmit.RingSession(cfg.Sender.Session, p), Log: cfg.Log})
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	if p.server != nil {
		RaiseProcs(1)
		p.Ready.Retransmit = p.server.Addr().String()
		p.stopServer = p.server.Start()
	}
	return p, nil
}

func (p *Publisher) listenAcks(keys *config.Config, cfg *publisher.Config) (err error) {
	acks := quorum.Config{Session: cfg.Sender.Session, K: keys.Quorum, Allow: keys.AckAllow}
	if len(acks.Allow) == 0 {
		acks.Allow = admit.DefaultAllow()
	}
	acks.Key, err = keys.ReadAckKey()
	if err != nil {
		return err
	}
	cfg.Quorum, err = quorum.New(acks)
	if err != nil {
		return err
	}
	addr, err := keys.AckListen.ResolveUDP()
	if err == nil {
		cfg.Acks, err = mcast.Listen(mcast.ListenConfig{Addr: addr, MaxDatagram: quorum.AckSize + 1, Log: cfg.Log})
	}
	if err != nil {
		return fmt.Errorf("cannot receive acknowledgements on %s: %w", keys.AckListen, err)
	}
	RaiseProcs(1)
	p.Ready.Ack = cfg.Acks.LocalAddr().String()
	p.sockets = append(p.sockets, cfg.Acks)
	return nil
}

// Summary returns the state so far.
func (p *Publisher) Summary() Published {
	s := Published{Summary: p.Publisher.Summary()}
	if p.server != nil {
		stats := p.server.Stats()
		s.Requests, s.Answered = stats.Requests, stats.Answered
	}
	return s
}

// Close closes the sockets. It returns the error of the request server.
func (p *Publisher) Close() error {
	for _, socket := range p.sockets {
		socket.Close()
	}
	if p.stopServer == nil {
		return nil
	}
	return p.stopServer()
}
