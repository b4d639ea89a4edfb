package store

import (
	"fmt"
	"slices"
	"sync"
	"unsafe"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// maxSeconds bounds the tables of seconds in memory, because timestamps can be anything. It is three days.
	maxSeconds = 1 << 18

	cachedSeals     = 4096
	cachedSealBytes = 32 << 20 // about ten days of a feed that never pauses
)

// runStatistics count the records of a run as they are entered, so that nobody
// has to read the journal for them. They have their own mutex, which Append does not need.
type runStatistics struct {
	mu sync.Mutex
	statistics
	uncounted uint64 // messages that came after maxSeconds different seconds
}

func (s *runStatistics) addRecord(rec record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case rec.kind == kindMarks:
		for m := range parseMarks(rec.body) {
			s.addMarks([]moldcast.Mark{m})
		}
	case rec.kind != kindPackets:
	case len(s.Seconds) >= maxSeconds:
		s.uncounted += rec.seqs().Len()
	default:
		s.addPackets(rec.body, rec.First)
	}
}

// addPackets counts encoded packets up to the first malformed one.
func (s *runStatistics) addPackets(b []byte, next moldcast.Seq) {
	var batch [32]moldcast.Piece
	for n := len(batch); n == len(batch); {
		for n = 0; n < len(batch); n++ {
			size := moldcast.ParsePiece(&batch[n], b, next)
			if size == 0 {
				break
			}
			b, next = b[size:], endOf(&batch[n])
		}
		s.add(batch[:n])
	}
}

// read calls visit with the mutex held. The error says what the statistics lack.
func (s *runStatistics) read(visit func(*statistics)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if visit(&s.statistics); s.uncounted > 0 {
		return fmt.Errorf("%d messages are not counted until the journal is sealed, because it spans too many seconds", s.uncounted)
	}
	return nil
}

// traffic is a compact copy of the statistics that a Timeline needs. It is never changed.
type traffic struct {
	seconds     []trafficSecond // in no order
	gaps        []Gap
	gapsOmitted int
}

type trafficSecond struct {
	unix               int64
	messages, repaired uint64
}

func (s *statistics) traffic() traffic {
	t := traffic{make([]trafficSecond, 0, len(s.Seconds)), slices.Clone(s.Gaps), s.GapsOmitted}
	for second, counts := range s.Seconds {
		if counts != nil {
			t.seconds = append(t.seconds, trafficSecond{second, counts[0], s.Repaired[second]})
		}
	}
	return t
}

func (t traffic) size() int {
	return len(t.seconds)*int(unsafe.Sizeof(trafficSecond{})) + len(t.gaps)*int(unsafe.Sizeof(Gap{}))
}

func (r *run) traffic() (t traffic, err error) {
	err = r.stats.read(func(s *statistics) { t = s.traffic() })
	t.gaps = joinGaps(t.gaps)
	return t, err
}

// sealCache keeps the traffic of recently shown segments. It is separate from the
// caches of tables and blocks, so a Timeline takes nothing away from requests.
type sealCache struct {
	mu      sync.Mutex // held while a seal is read
	entries *simplelru.LRU[*segment, traffic]
	bytes   int
}

func newSealCache() *sealCache {
	c := new(sealCache)
	// The constructor fails only for sizes below 1.
	c.entries, _ = simplelru.NewLRU(cachedSeals, func(_ *segment, t traffic) { c.bytes -= t.size() })
	return c
}

func (s *segment) traffic() (traffic, error) {
	c := s.view.archive.seals
	c.mu.Lock()
	defer c.mu.Unlock()
	if t, ok := c.entries.Get(s); ok {
		return t, nil
	}
	sealed, err := readSeal(s.open)
	if err != nil {
		return traffic{}, fmt.Errorf("the seal of %s cannot be read: %w", s.name(), err)
	}
	t := sealed.traffic()
	c.entries.Add(s, t)
	for c.bytes += t.size(); c.bytes > cachedSealBytes; {
		c.entries.RemoveOldest()
	}
	return t, nil
}
