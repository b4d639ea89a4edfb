package traffic

import (
	"fmt"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/record"
)

// MaxSeconds bounds the tables of seconds in memory, because timestamps can be anything. It is three days.
const MaxSeconds = 1 << 18

// Growing has the traffic counts of a recording in a journal that still grows. They let a timeline show the newest messages,
// whose counts are stored only when the journal is sealed into a segment.
//
// Whoever writes or scans the journal adds each of its records, and readers look at the counts meanwhile. Growing has its own
// mutex, so a slow reader never holds the lock that the path of a datagram needs.
type Growing struct {
	mu        sync.Mutex
	counts    Counts
	uncounted uint64 // messages that came after MaxSeconds different seconds
}

// parsed is the memory of AddRecord. All recordings share it, so that it stays in the processor's cache.
var parsed = sync.Pool{New: func() any { return new([]moldcast.Piece) }}

// AddRecord counts the packets or control packets of a record.
func (g *Growing) AddRecord(rec record.Record) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case rec.Kind == record.KindControls:
		for m := range record.ParseControls(rec.Body) {
			g.counts.AddControls([]moldcast.ControlPacket{m})
		}
	case rec.Kind != record.KindPackets: // Other records, such as notes, have no traffic.
	case len(g.counts.Seconds) >= MaxSeconds:
		g.uncounted += rec.Seqs().Len()
	default:
		packets := parsed.Get().(*[]moldcast.Piece)
		*packets = rec.AppendPackets((*packets)[:0])
		g.counts.Add(*packets)
		parsed.Put(packets)
	}
}

// AddLineSeconds adds the measurements of the feed's lines from a note, which is a record with metadata. They need no limit
// here, because a journal limits its notes.
func (g *Growing) AddLineSeconds(s LineSeconds) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.counts.LineSeconds = append(g.counts.LineSeconds, s...)
}

// LineSeconds returns all measurements that were added. The caller must not change them.
func (g *Growing) LineSeconds() LineSeconds {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clip(g.counts.LineSeconds)
}

// Read calls visit with the mutex held. The error says what the counts lack.
func (g *Growing) Read(visit func(*Counts)) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	visit(&g.counts)
	if g.uncounted > 0 {
		return fmt.Errorf("%d messages are not counted until the journal is sealed, because it spans too many seconds", g.uncounted)
	}
	return nil
}

// NewGrowing returns empty counts.
func NewGrowing() *Growing { return &Growing{counts: NewCounts()} }
