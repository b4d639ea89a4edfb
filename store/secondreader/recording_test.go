package secondreader

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"
)

type span struct{ First, Next uint64 }

type summary struct {
	notes
	Number, Messages int
	Magic, Journal   uint32
	Ranges           json.RawMessage
	Size             int `json:"bytes_disk"`
	SHA256           string
	Patches          []string
}

func (s *summary) spans() (spans []span) {
	if s.Messages == 0 {
		return nil
	}
	if s.Ranges[0] != '"' {
		return parse[[]span](s.Ranges)
	}
	var last span
	for c := parse[cursor](s.Ranges); len(c) > 0; {
		last.First = last.Next + uint64(zigzag(c.uv()))
		last.Next = last.First + uint64(zigzag(c.uv()))
		c.uv() // These two give the stamps.
		c.uv()
		spans = append(spans, last)
	}
	return spans
}

type notes struct {
	Facts       facts
	LostMarks   int    `json:"lost_marks"`
	LineSeconds []byte `json:"line_seconds"`
	Witnesses   []witness
}

type witness struct {
	Packets []struct {
		Next uint64
		Time int64
		End  bool
		File int
	}
	Watched, Repeated []struct{ From, To int64 }

	Site, Base string
	Offset     time.Duration `json:"offset_ns"`
	Restarts   []struct {
		Stopped, Started int64
		FirstFile        int `json:"first_file"`
	}
}

type facts struct {
	Revision, Start, Known, End uint64
	Feed                        struct {
		Name, Row string
		Unit      uint32
		LoopOf    string `json:"loop_of"`
		LoopRow   string `json:"loop_row"`
	}
	Doubts     []doubt
	OldSites   []oldSite `json:"old_sites"`
	Denials    []denial
	Skew       time.Duration `json:"skew_ns"`
	Quiet      time.Duration `json:"quiet_ns"`
	Provenance struct{ Redundant bool }
}

type oldSite struct {
	Addr string
	Next uint64
}

type denial struct {
	Addr       string
	Line, Head uint64
}

func (f *facts) unite(other facts) {
	f.Start = min(cmp.Or(f.Start, other.Start), cmp.Or(other.Start, f.Start))
	f.Known = max(f.Known, other.Known)
	f.End = max(f.End, other.End)
	f.Feed = cmp.Or(f.Feed, other.Feed)
	f.Doubts = append(f.Doubts, other.Doubts...)
}

type doubt struct {
	First               uint64 `json:"first_seq"`
	Last                uint64 `json:"last_seq"`
	Reason, Time, State string
}

func (d doubt) isDiscontinuity() bool {
	return slices.Contains([]string{"skipped", "late", "conflict", "source", "several", "unconfirmed", "replaced"}, d.Reason)
}

// hasState reports whether any copy of d has this state.
func (f *facts) hasState(d doubt, state string) bool {
	return slices.ContainsFunc(f.Doubts, func(e doubt) bool {
		sameRange := d.First == e.First && d.Last == e.Last
		return e.State == state && e.Reason == d.Reason && e.Time == d.Time && (sameRange || !d.isDiscontinuity())
	})
}

type recording struct {
	packets      map[uint64]*packet // Each stored sequence has an entry.
	marks        []mark
	facts        facts
	pruned       []span
	lineSeconds  []byte
	witnesses    []witness
	held, faulty bool
}

func newRecording() *recording           { return &recording{packets: map[uint64]*packet{}} }
func (r *recording) sequences() []uint64 { return slices.Sorted(maps.Keys(r.packets)) }

func (r *recording) message(seq uint64) []byte {
	p := r.packets[seq]
	return p.messages[seq-p.first]
}

func (r *recording) addNotes(n notes) {
	r.faulty = r.faulty || n.LostMarks > 0
	r.lineSeconds = append(r.lineSeconds, n.LineSeconds...)
	r.witnesses = append(r.witnesses, n.Witnesses...)
	if n.Facts.Revision > r.facts.Revision {
		r.facts = n.Facts
	} else if n.Facts.Revision == r.facts.Revision {
		r.facts.unite(n.Facts)
	}
}

func (r *recording) addRecord(rec record) {
	switch rec.kind() {
	case kindPackets:
		r.addPackets(rec, parsePackets(rec.body(), rec.first()))
	case kindBlock:
		r.addPackets(rec, decodeBlock(rec.body()).packets)
	case kindMarks:
		r.marks = append(r.marks, parseMarks(rec.body())...)
	case kindPackedMarks:
		body := must(unzstd.DecodeAll(rec.body(), nil))
		r.marks = append(r.marks, parseMarks(body)...)
	case kindNotes:
		r.addNotes(parse[notes](rec.body()))
	}
}

func (r *recording) addPackets(rec record, packets []*packet) {
	check(packets[0].first == rec.first() && packets[len(packets)-1].next() == rec.next(), "wrong bounds of a record")
	for _, p := range packets {
		for seq := p.first; seq < p.next(); seq++ {
			r.packets[seq] = p
		}
	}
}

func (r *recording) addSegment(s *summary, file []byte) {
	check(len(file) == s.Size && hash(file) == s.SHA256, "a segment differs from its summary")
	records, rest := findRecords(file, s.Magic)
	r.lineSeconds = append(r.lineSeconds, parse[notes](findSeal(rest)).LineSeconds...)
	for _, rec := range records {
		r.addRecord(rec)
	}
	for _, span := range s.spans() {
		for seq := span.First; seq < span.Next; seq++ {
			check(r.packets[seq] != nil, "a segment lacks a message")
		}
	}
	r.addNotes(s.notes)
}

func (r *recording) addPruned(s *summary) {
	r.pruned = append(r.pruned, s.spans()...)
	r.addNotes(s.notes)
}

func (r *recording) isPruned(seq uint64) bool {
	return r.packets[seq] == nil && slices.ContainsFunc(r.pruned, func(s span) bool { return s.First <= seq && seq < s.Next })
}

// extent follows the steps 6 and 7. Everything below floor is pruned.
func (r *recording) extent() (begin, floor, head uint64) {
	stored := r.sequences()
	all := slices.Clone(stored)
	for _, s := range r.pruned {
		all = append(all, s.First, s.Next-1)
		if len(stored) == 0 || stored[0] >= s.Next {
			floor = max(floor, s.Next)
		}
	}
	if len(all) == 0 {
		return r.facts.Start, 0, r.facts.Start
	}
	lowest := slices.Min(all)
	return min(lowest, cmp.Or(r.facts.Start, lowest)), floor, slices.Max(all) + 1
}

func (r *recording) verdict() string {
	f := r.facts
	begin, floor, head := r.extent()
	ended := f.End != 0 && f.End >= head
	reach := max(head, f.Known)
	if ended {
		reach = f.End
	}
	for seq := max(begin, floor); seq < reach; seq++ {
		if r.packets[seq] == nil && !r.isPruned(seq) {
			return "incomplete"
		}
	}
	var accepted, discontinuity, loss bool
	for _, d := range f.Doubts {
		switch {
		case f.hasState(d, "proved"), d.isDiscontinuity() && d.Last < floor, d.Reason == "dropped" && ended:
		case f.hasState(d, "accepted"):
			accepted = true
		case d.isDiscontinuity():
			discontinuity = true
		default:
			loss = true
		}
	}
	switch {
	case loss || r.faulty:
		return "incomplete"
	case discontinuity:
		return "unverified"
	case begin == 1 && ended && f.Feed.Name != "raw" && len(r.pruned) == 0 && !accepted:
		return "complete"
	}
	return "intact"
}
