package cli

import (
	"context"
	"errors"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher"
	"github.com/moldtape/moldtape/retransmit"
)

// servedPublisher is a publisher with a request server on its ring.
type servedPublisher struct {
	*publisher.Publisher
	session moldcast.Session
	server  *retransmit.Server // nil if no requests are answered
}

// newServedPublisher answers requests on requests.Conn, unless that is nil.
func newServedPublisher(cfg publisher.Config, requests retransmit.Config) (p *servedPublisher, err error) {
	p = &servedPublisher{session: cfg.Sender.Session}
	if p.Publisher, err = publisher.New(cfg); err == nil && requests.Conn != nil {
		requests.Source, requests.MTU, requests.Log = p, cfg.Sender.MTU, cfg.Log
		p.server, err = retransmit.New(requests)
	}
	return p, err
}

// Run answers requests for as long as the publisher runs, even after ctx is done.
func (p *servedPublisher) Run(ctx context.Context, src publisher.Source) error {
	if p.server == nil {
		return p.Publisher.Run(ctx, src)
	}
	serving, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- p.server.Run(serving) }()
	err := p.Publisher.Run(ctx, src)
	stop()
	return errors.Join(err, <-served)
}

// requests returns the totals of the server.
func (p *servedPublisher) requests() retransmit.Stats {
	if p.server == nil {
		return retransmit.Stats{}
	}
	return p.server.Stats()
}

// Lookup implements retransmit.Source.
func (p *servedPublisher) Lookup(s moldcast.Session) (retransmit.View, bool) {
	return p, s == p.session
}

// errLeftRing means that the ring moved on between Bounds and Append.
var errLeftRing = &moldcast.HoleError{Hole: moldcast.Hole{Reason: moldcast.Pruned}}

// Append implements retransmit.View.
func (p *servedPublisher) Append(dst []byte, first moldcast.Seq, count, size int, _ bool) (out []byte, n int, err error) {
	if out, n = p.Publisher.Append(dst, first, count, size); n == 0 {
		err = errLeftRing
	}
	return out, n, err
}

// Block implements retransmit.View. Nothing is on disk.
func (p *servedPublisher) Block(moldcast.Seq) any { return nil }
