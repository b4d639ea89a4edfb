package export

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// Merge writes several spans, which are selected parts of recordings, into one pcap or pcapng file in the order of time.
// Each span keeps its own order, and each channel gets its own multicast group. Config.Range is not used.
//
// It runs an ordinary export for each span as a coroutine, which yields its datagrams instead of writing them.
func Merge(ctx context.Context, spans []span.Span, cfg Config) ([]*Report, error) {
	out, err := cfg.Files.CreateCompressed(cfg.File)
	if err != nil {
		return nil, err
	}
	defer out.Discard()
	w, err := cfg.newFrameWriter(out.Writer, slices.ContainsFunc(spans, func(s span.Span) bool { return s.View.Info().IsFixture }))
	if err != nil {
		return nil, err
	}
	var sources []*source
	var reports []*Report
	var done, total uint64
	for i, part := range spans {
		s := &source{exporter: newExporter(part.View, cfg.For(part)), index: i}
		total += part.Seqs.Len()
		s.Progress = func(own, _ uint64) {
			done += own - s.done
			s.done = own
			cfg.Progress(done, total)
		}
		s.next, s.stop = iter.Pull(s.datagrams(ctx))
		defer s.stop()
		if err := s.advance(); err != nil {
			return nil, err
		}
		sources = append(sources, s)
		reports = append(reports, &s.report)
	}
	assignGroups(sources)
	if err := interleave(w, sources); err != nil {
		return nil, err
	}
	return reports, out.Commit()
}

// assignGroups makes sure that no two channels share a destination, because an import of the file would take them for one
// channel. The first channel with a group keeps it, and each further one gets the next free address.
func assignGroups(sources []*source) {
	owners := map[netip.AddrPort]string{}
	for _, s := range sources {
		if owners[s.Group] == "" {
			owners[s.Group] = s.channel()
		}
	}
	for _, s := range sources {
		channel := s.channel()
		for owners[s.Group] != "" && owners[s.Group] != channel {
			s.Group = netip.AddrPortFrom(s.Group.Addr().Next(), s.Group.Port())
		}
		owners[s.Group] = channel
		s.report.Group = s.Group
	}
}

// interleave writes the datagrams of all sources, always the earliest one next. It keeps sources sorted by time.
func interleave(w *capfile.Writer, sources []*source) error {
	byTime := func(a, b *source) int { return cmp.Or(cmp.Compare(a.ready.stamp, b.ready.stamp), a.index-b.index) }
	slices.SortFunc(sources, byTime)
	for {
		s := sources[0]
		if s.ready.payload == nil { // A finished source sorts last, so all have finished.
			return w.Flush()
		}
		if err := w.Write(s.ready.stamp, s.Group, s.ready.payload...); err != nil {
			return err
		}
		if err := s.advance(); err != nil {
			return err
		}
		ordered.Reinsert(sources, byTime)
	}
}

// A source is an export that pauses after each datagram.
type source struct {
	*exporter
	index int                     // breaks ties between equal times
	next  func() (datagram, bool) // next and stop are those of iter.Pull
	stop  func()
	ready datagram // the next one to write; after the last, it has no payload and the latest possible time
	err   error    // of the export, once it has ended
	done  uint64   // the progress that it has reported so far
}

// A datagram is valid until its source advances.
type datagram struct {
	stamp   moldcast.Stamp
	payload [][]byte
}

// channel returns the name that decides which sources may share a group. The units of a channel, which are its parts with
// their own numbers, may share one, because their packets name the unit. A raw recording, which has the unchanged datagrams
// of a single line, needs its own.
func (s *source) channel() string {
	info := s.view.Info()
	if info.IsRaw() {
		return info.Channel
	}
	return info.BaseChannel()
}

func (s *source) datagrams(ctx context.Context) iter.Seq[datagram] {
	return func(yield func(datagram) bool) { s.err = s.run(ctx, capfile.NewFramingWriter(yielder(yield))) }
}

// advance runs the export up to its next datagram, and puts that into s.ready.
func (s *source) advance() error {
	var ok bool
	s.ready, ok = s.next()
	if !ok {
		s.ready.stamp = store.Forever
	}
	return s.err
}

// A yielder is the capfile.FrameWriter of a source. It hands each datagram to interleave.
type yielder func(datagram) bool

var errStopped = errors.New("the export was stopped")

func (y yielder) Write(stamp moldcast.Stamp, _ netip.AddrPort, payload ...[]byte) error {
	if !y(datagram{stamp, payload}) {
		return errStopped
	}
	return nil
}

func (yielder) Flush() error { return nil }
