package importer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file imports message files: BinaryFILE and ndjson. They hold single messages, but the arbiter, which stores them,
// takes packets. So a packer combines the messages into MoldUDP64 packets, and supplies the numbers and times that the file lacks.
//
// The importer is the state of the whole import. im.nextSeq is the number for the next message that has none, and with --session
// it continues from file to file. Bad content becomes a fault in im.report, while a returned error ends the import.

// packMTU limits the packets that are built from a BinaryFILE, which has no packet boundaries.
const packMTU = 1500

// A message is a record of a message file. Fields that the file lacks are 0.
type message struct {
	capfile.Message
	pos, line int64 // its byte offset in the file, and its line in ndjson
}

// A messageReader reads the next message into m. It sets the position also if it fails.
type messageReader func(m *message) error

func readBinary(content io.Reader) messageReader {
	r := capfile.NewBinaryReader(content)
	return func(m *message) (err error) {
		m.pos = r.Pos()
		m.More = true // The next message may join the same packet.
		m.Data, err = r.Next()
		return err
	}
}

func readNDJSON(content io.Reader) messageReader {
	r := capfile.NewNDJSONReader(content)
	return func(m *message) (err error) {
		m.Message, err = r.Next()
		m.pos, m.line = r.Pos()
		return err
	}
}

// importMessages imports a BinaryFILE or ndjson file up to its first fault.
func (im *importer) importMessages(ctx context.Context, f *file) error {
	raw, err := f.open()
	if err != nil {
		return err
	}
	defer raw.Close()
	content, _, closeContent, err := capfile.DecompressAhead(progressReader{raw, im})
	if err != nil {
		return im.readFailed(f, &message{}, err)
	}
	defer closeContent()
	f.mayBeExport = true // Nothing in a message file shows whether moldtape has written it.
	k := &packer{file: f, channel: im.channel(cmp.Or(im.Channel, "default"), feed.MoldUDP64{})}
	k.packet.Session = im.beginSession(f)
	k.packet.File = f.number
	k.packet.Origin = &k.origin
	k.clock = im.clockFor(f)
	var next messageReader
	if f.Format == capfile.NDJSON {
		next = readNDJSON(content)
		k.maxBytes = moldcast.MaxMessage + moldcast.LengthSize // ndjson marks the packet boundaries itself.
	} else {
		next = readBinary(content)
		k.maxBytes = moldcast.PayloadSize(packMTU) - moldcast.HeaderSize
	}
	readErr := im.packMessages(ctx, next, k)
	flushErr := k.flush() // The messages before an error are kept.
	return cmp.Or(readErr, flushErr)
}

func (im *importer) packMessages(ctx context.Context, next messageReader, k *packer) error {
	for m := new(message); ; im.messages++ {
		if im.messages%checkEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if im.messages == int64(im.PreviewAfter) {
			im.previewMessages()
		}
		err := next(m)
		seq := cmp.Or(m.Seq, im.nextSeq)
		switch {
		case err == io.EOF:
			if k.packet.First == 0 { // No packet was ever begun.
				im.report.faultf(k.file.Name, "the file holds no message")
			}
			return nil
		case err != nil:
			return im.readFailed(k.file, m, err)
		case seq == math.MaxUint64: // The number after it would overflow.
			return im.readFailed(k.file, m, errors.New("the sequence number is above 2^64-2"))
		}
		im.nextSeq = seq + 1
		if len(m.Data) > moldcast.MaxMessage {
			return im.readFailed(k.file, m, errTooLong(m.Data))
		}
		if m.Time == 0 {
			k.file.lacksTimes = true
		}
		if err := k.add(seq, m); err != nil {
			return err
		}
	}
}

// readFailed reports a fault at m, and returns nil so that the other files are still imported. But it returns an error of the
// file system if the next file would continue the numbers of this one.
func (im *importer) readFailed(f *file, m *message, err error) error {
	if errors.As(err, new(*fs.PathError)) && im.continuesNumbering(f) {
		return err
	}
	im.report.faultAt(f, Fault{Position: m.pos, Line: m.line}, err.Error())
	return nil
}

// A packer combines the messages of a file into packets.
type packer struct {
	file     *file
	channel  *channel
	clock    clock // invents the time of a message that has none
	maxBytes int   // the limit of len(framed)

	packet merge.Packet // First is 0 before the first message.
	origin merge.Origin // where packet is in the file, and how it was received
	framed []byte       // the messages of packet, each with its length prefix
	count  int          // messages in framed
}

// add appends m to the packet if it continues it and fits. Otherwise m begins the next packet.
func (k *packer) add(seq moldcast.Seq, m *message) error {
	at, arrival := m.Time, m.Arrival
	if at == 0 {
		at = k.clock(m.Data)
		arrival = cmp.Or(arrival, at)
	}
	continues := seq == k.packet.First+moldcast.Seq(k.count) && at == k.packet.Stamp &&
		arrival == k.origin.Arrival && m.Line == k.origin.Line && m.Flags == k.origin.Flags
	fits := k.count < moldcast.MaxCount && len(k.framed)+moldcast.LengthSize+len(m.Data) <= k.maxBytes
	if !continues || !fits {
		if err := k.flush(); err != nil {
			return err
		}
	}
	if k.count == 0 {
		k.packet.First, k.packet.Stamp = seq, at
		k.origin = merge.Origin{} // A literal with all fields would be copied, which is slower.
		k.origin.Pos = m.pos
		k.origin.Untimed = m.Time == 0
		k.origin.Arrival = arrival
		k.origin.Line = m.Line
		k.origin.Flags = m.Flags
	}
	k.framed = moldcast.AppendMessage(k.framed, m.Data)
	k.count++
	if m.More { // The file does not end the packet here.
		return nil
	}
	return k.flush()
}

func (k *packer) flush() error {
	if k.count == 0 {
		return nil
	}
	k.packet.Msgs = moldcast.MessagesOf(k.framed, k.count)
	k.framed, k.count = k.framed[:0], 0
	return k.channel.add(&k.packet)
}
