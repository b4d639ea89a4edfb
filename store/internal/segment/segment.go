// Package segment writes and reads one segment: an immutable Pebble table with what one journal held of one recording. Its
// values are, in this order:
//
//	blocks of compressed messages | control packets | index | seal
//
// The seal is the description of the segment. The headers of the records repeat the index, and the manifest of the recording
// repeats the seal. So a segment with a damaged structure can still be read. cmd/manual/15-format.md gives the bytes.
package segment

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

var be = binary.BigEndian

// The first byte of each key in a segment.
const (
	keyBlock    = 'b' // and the first sequence
	keyControls = 'm' // and a counter
	// Older segments may have the key 'o' in between, with a record that their seal did not understand. Readers skip it.
	keyIndex = 'r' // the ranges of the records
	keySeal  = 's'
)

// indexRow is one element of the value of keyIndex. There is a row for each
// record, in the order of the keys.
type indexRow struct {
	Kind  record.Kind
	Range ledger.TimedRange
}

// Summary is what both the seal and the manifest say about a segment.
type Summary struct {
	Recording   string       `json:"recording"`
	Number      uint64       `json:"number"`  // of its journal
	Journal     record.Magic `json:"journal"` // the random ID of that journal, which tells it from another with its number
	Magic       record.Magic `json:"magic"`   // begins each of its records; if another segment replaces the file, none is valid
	Sealed      time.Time    `json:"sealed"`
	Node        string       `json:"node,omitempty"`
	Blocks      int          `json:"blocks"`
	LastControl moldcast.Seq `json:"last_mark,omitempty"` // the highest sequence in a control packet
	Ranges      rangeList    `json:"ranges"`              // of its messages
	record.Totals
	ledger.Notes
}

// ControlsPrecede reports whether the control packets of s (heartbeats and others without messages) should be read before
// those of o, because all of them arrived earlier. The sequences must agree with the times, because a clock may have been set
// back. It is false if either summary is nil, or if s has no control packet with a stored datagram, which Controls.To shows by
// being 0.
func (s *Summary) ControlsPrecede(o *Summary) bool {
	if s == nil || o == nil || s.Controls.To == 0 {
		return false
	}
	hasNoControls := o.Controls.To == 0 && o.LastControl == 0
	return hasNoControls || s.Controls.To < o.Controls.From && s.LastControl <= o.LastControl
}

// Info is a Summary with the size and the hash of the finished file, which the file cannot hold itself.
type Info struct {
	Summary
	Size   int64  `json:"bytes_disk"`
	SHA256 string `json:"sha256"`
}

// IsLost reports whether the seal of a segment is lost, so that only the audit log describes it. The audit log does not have
// the magic, and a real one is never 0.
func (s Summary) IsLost() bool { return s.Magic == 0 }

// rangeList is a JSON array, or a base64 string of varints if it is long. A lossy
// feed without retransmission has very many ranges.
type rangeList []ledger.TimedRange

func (l rangeList) MarshalJSON() ([]byte, error) {
	const longestArray = 100
	if len(l) <= longestArray {
		return json.Marshal([]ledger.TimedRange(l))
	}
	var packed []byte
	var last ledger.TimedRange
	for _, t := range l {
		// Each number is stored as its distance from the previous one, which is small.
		for _, step := range [...]int64{int64(t.First - last.Next), int64(t.Next - t.First), int64(t.From - last.To), int64(t.To - t.From)} {
			packed = binary.AppendVarint(packed, step)
		}
		last = t
	}
	return json.Marshal(packed)
}

func (l *rangeList) UnmarshalJSON(data []byte) error {
	if isArray := data[0] != '"'; isArray {
		return json.Unmarshal(data, (*[]ledger.TimedRange)(l))
	}
	var packed []byte
	err := json.Unmarshal(data, &packed)
	in := bytes.NewReader(packed)
	step := func() int64 {
		n, bad := binary.ReadVarint(in)
		if err == nil {
			err = bad
		}
		return n
	}
	for t := (ledger.TimedRange{}); in.Len() > 0; *l = append(*l, t) {
		t.First = t.Next + moldcast.Seq(step())
		t.Next = t.First + moldcast.Seq(step())
		t.From = t.To + moldcast.Stamp(step())
		t.To = t.From + moldcast.Stamp(step())
	}
	return err
}

// A Seal is the last value of a segment. It adds the traffic statistics to the Summary; the manifest lacks those.
type Seal struct {
	Summary
	traffic.Counts
}

// sealCompressors are reused, because each has a megabyte of tables.
var sealCompressors = sync.Pool{New: func() any {
	w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // It fails only for an invalid level.
	return w
}}

// encode returns compressed JSON. On a quiet feed, the plain counts of each second
// would be larger than the messages.
func (s *Seal) encode() ([]byte, error) {
	var value bytes.Buffer
	w := sealCompressors.Get().(*gzip.Writer)
	defer sealCompressors.Put(w)
	w.Reset(&value)
	if err := json.NewEncoder(w).Encode(s); err != nil {
		return nil, err
	}
	err := w.Close()
	return value.Bytes(), err
}

func (s *Seal) decode(value []byte) error {
	r, err := gzip.NewReader(bytes.NewReader(value))
	if err != nil {
		return err
	}
	return json.NewDecoder(r).Decode(s)
}
