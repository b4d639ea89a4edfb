package bench

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/store"
)

// Session is the name under which every feed is stored and sent.
var Session, _ = moldcast.ParseSession("BENCH")

// FullPackets is more messages than a packet can hold. As perPacket, it makes Generate fill every packet.
const FullPackets = 1000

const (
	packetRoom = 1500 - 28 - moldcast.HeaderSize // for messages, in 1500 bytes with 28 for the headers of IP and UDP
	packetGap  = 10_000                          // ns between packets that have no time of their own
)

// A Feed is the input of all measurements: the packets of one session, generated or read from a file or a recording. It is
// held in memory, so that reading it costs nothing during a measurement. Its messages are numbered from 1.
type Feed struct {
	Name     string
	Pieces   []moldcast.Piece // one for each packet
	Messages int
	Bytes    int // of the messages, with their length fields

	// These describe the packets on the wire.
	Framing moldcast.Feed
	Session moldcast.Session
	Headers []moldcast.Header // one for each packet of a capture file; else nil
}

// add appends a copy of a packet of n framed messages.
func (f *Feed) add(framed []byte, n int, at moldcast.Stamp) {
	f.Pieces = append(f.Pieces, moldcast.Piece{
		First: moldcast.Seq(1 + f.Messages), Msgs: moldcast.MessagesOf(bytes.Clone(framed), n), Time: at, Arrival: at,
	})
	f.Messages += n
	f.Bytes += len(framed)
}

func (f *Feed) bytesPerMessage() float64   { return float64(f.Bytes) / float64(f.Messages) }
func (f *Feed) messagesPerPacket() float64 { return float64(f.Messages) / float64(len(f.Pieces)) }

// Packet returns packet i of an endless repetition of f, in which numbers and times continue to rise.
func (f *Feed) Packet(i int) moldcast.Piece {
	n := len(f.Pieces)
	p, round := f.Pieces[i%n], i/n
	p.First += moldcast.Seq(round * f.Messages)
	p.Time += moldcast.Stamp(round) * (f.Pieces[n-1].Time - f.Pieces[0].Time + packetGap)
	p.Arrival = p.Time
	return p
}

// Generate returns n ITCH messages. A packet has perPacket of them on average, or as many as fit.
func Generate(n int, perPacket float64) *Feed {
	const midnight = moldcast.Stamp(1_473_724_800_000_000_000) // 2016-09-13 in UTC; a fixed date makes runs repeatable
	f := &Feed{Name: "generated", Framing: moldcast.Feed{Name: moldcast.DefaultFeed}, Session: Session}
	generator, random := itchgen.NewGenerator(n, 1), rand.New(rand.NewPCG(1, 2))
	var framed []byte
	for m, ok := generator.Next(); ok; {
		count := 0
		want := int(perPacket + random.Float64()) // rounded at random, so that the mean is perPacket
		sent := midnight
		for framed = framed[:0]; ok && count < want && len(framed)+moldcast.LengthSize+len(m) <= packetRoom; count++ {
			framed = moldcast.AppendMessage(framed, m)
			timeOfDay, _ := fields.ITCHTime(m)
			sent = midnight + moldcast.Stamp(timeOfDay)
			m, ok = generator.Next()
		}
		// As in a network, a packet arrives 40 to 43 µs after its last message was sent.
		delay := moldcast.Stamp(40_000 + len(framed)*8%3_001)
		f.add(framed, count, sent+delay)
	}
	return f
}

// ReadRecording returns about the first limit bytes of a recording. It skips holes.
func ReadRecording(v *store.View, limit int) (*Feed, error) {
	f := &Feed{Name: v.Ref().String()}
	for cursor := v.Cursor(0); f.Bytes < limit; {
		p, err := cursor.NextHeld()
		if err != nil {
			return f, ignoreEOF(err)
		}
		f.add(p.Msgs.Framed(), p.Msgs.Len(), p.Time)
	}
	return f, nil
}

// ReadFile returns the messages in about the first limit bytes of a file. The
// names *.itch and *.bin mean Nasdaq's BinaryFILE, which gives one message per packet.
// Any other file is a capture file, and gives its busiest stream. A nil framing is detected.
func ReadFile(path string, framing feed.Framing, limit int) (*Feed, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	f := &Feed{Name: filepath.Base(path)}
	if ext := filepath.Ext(path); ext == ".itch" || ext == ".bin" {
		return f, f.readMessages(file, limit)
	}
	return f, f.readCapture(file, framing, limit)
}

func (f *Feed) readMessages(file io.Reader, limit int) error {
	for r := capfile.NewBinaryReader(file); f.Bytes < limit; {
		m, err := r.Next()
		if err != nil {
			return ignoreEOF(err)
		}
		f.add(moldcast.AppendMessage(nil, m), 1, moldcast.Stamp(f.Messages*packetGap))
	}
	return nil
}

// readCapture reads a capture file twice. The first pass, the survey, finds its streams (flows) and their feeds. The second
// takes the messages of the busiest one.
func (f *Feed) readCapture(file io.ReadSeeker, framing feed.Framing, limit int) error {
	survey := capfile.NewSurvey(capfile.SurveyOptions{Feed: framing})
	if err := eachDatagram(file, limit, survey.Add); err != nil {
		return err
	}
	survey.Finish()
	flows := slices.DeleteFunc(survey.Flows(), func(flow *capfile.Flow) bool { return flow.Feed == nil })
	if len(flows) == 0 {
		return errors.New("the file has no stream of a known feed; name its feed with --feed NAME")
	}
	busiest := slices.MaxFunc(flows, func(a, b *capfile.Flow) int { return int(a.Datagrams - b.Datagrams) })
	var p feed.Packet
	return eachDatagram(file, limit, func(d *dissect.Packet) {
		if flow, _ := survey.Judge(d); flow != busiest {
			return
		}
		packets := capfile.Split(busiest.Feed, d.Payload, &p)
		if packets == nil { // The datagram is a single packet.
			packets = [][]byte{d.Payload}
		}
		for _, packet := range packets {
			if busiest.Feed.Parse(packet, &p) == nil && p.Kind == moldcast.Data {
				f.add(p.Msgs.Framed(), p.Msgs.Len(), d.Stamp)
				f.Headers = append(f.Headers, p.Header)
				f.Framing = busiest.Feed.Properties().Feed(p.Unit)
				f.Session = p.Session
			}
		}
	})
}

// eachDatagram reads a capture file from its start, up to limit bytes of payload.
func eachDatagram(file io.ReadSeeker, limit int, use func(*dissect.Packet)) error {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	r, err := capfile.NewReader(file, dissect.Options{})
	if err != nil {
		return err
	}
	defer r.Close()
	for d := new(dissect.Packet); limit > 0; limit -= len(d.Payload) {
		if err := r.Read(d); err != nil {
			return ignoreEOF(err)
		}
		use(d)
	}
	return nil
}

func ignoreEOF(err error) error {
	if err == io.EOF {
		return nil
	}
	return err
}
