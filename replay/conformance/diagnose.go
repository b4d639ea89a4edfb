package conformance

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/moldcast"
)

// This file turns a handler's wrong output into a sentence that helps to find the bug, such as "output 401 should be
// message 401, but is message 405".
//
// The type output has compared the file with the expected bytes, want: of its size bytes, the first matched are right. want
// holds the messages of the tapes, one tape for each session that was sent.

// anyEvent is the finding.upTo of a flaw that any event of the scenario may have caused.
const anyEvent = moldcast.Seq(math.MaxUint64)

// A finding describes the first wrong part of an output. It is zero if there is none.
type finding struct {
	text    string
	index   int          // of the wrong message in the output, from 1; 0 if the format is unknown
	seq     moldcast.Seq // of the message that should be there
	isShort bool         // All messages are right, but some are missing at the end.
	upTo    moldcast.Seq // Only the scenario's events up to this message can have caused it.
}

// diagnose examines the final output, after conclude. foreign has the messages of another session that the handler should
// have ignored.
func (o *output) diagnose(foreign [][]byte) finding {
	switch {
	case !o.exists:
		return finding{text: "the handler has not created the file {output}", upTo: anyEvent}
	case o.book != nil: // The handler writes its final order books.
		return finding{text: o.book.describeDifference(o.read(0, o.size)), upTo: anyEvent}
	case o.isRight():
		return finding{}
	case o.anyFormat: // It writes a format of its own, which is compared with that of a run without faults.
		return finding{text: o.describeDifference(), upTo: anyEvent}
	}
	messages := o.messages()
	right, offset := 0, 0 // the messages and the bytes that are right at the start of the output
	for right < len(messages) && offset+moldcast.LengthSize+len(messages[right]) <= o.matched {
		offset += moldcast.LengthSize + len(messages[right])
		right++
	}
	f := finding{index: right + 1, upTo: anyEvent}
	var wanted string
	f.seq, wanted = o.nameOf(right)
	got, isWhole := o.messageAt(offset)
	switch {
	case o.endsAt(offset):
		f.isShort = true
		f.text = fmt.Sprintf("output %d should be %s, but the output ends before it", f.index, wanted)
	case o.matched == o.size:
		f.text = fmt.Sprintf("output %d should be %s, but the output ends within it", f.index, wanted)
	case !isWhole:
		f.text = fmt.Sprintf("output %d should be %s, but is no whole message: %s", f.index, wanted, excerpt(o.read(offset, excerptSize)))
	case slices.ContainsFunc(foreign, func(m []byte) bool { return bytes.Equal(m, got) }):
		f.upTo = f.seq
		f.text = fmt.Sprintf("output %d should be %s, but is a message of the other session", f.index, wanted)
	default:
		f.upTo = o.tapes[0].First + moldcast.Seq(right)
		f.text = fmt.Sprintf("output %d should be %s, but %s", f.index, wanted, o.identify(got, messages, right))
	}
	return f
}

// messages returns all messages that the output should have.
func (o *output) messages() (all [][]byte) {
	for _, t := range o.tapes {
		for rest := t.messagesFrom(t.First); rest.Len() > 0; {
			all = append(all, rest.Next())
		}
	}
	return all
}

// nameOf returns the sequence number and a phrase for the expected message with an index from 0.
func (o *output) nameOf(index int) (moldcast.Seq, string) {
	suffix := ""
	for _, t := range o.tapes {
		if q := t.First + moldcast.Seq(index); t.Contains(q) {
			return q, fmt.Sprint("message ", q, suffix)
		}
		index -= int(t.Len())
		suffix = " of the new session"
	}
	return 0, "the end of the file"
}

// messageAt reads the message whose length is at an offset of the output.
func (o *output) messageAt(offset int) (message []byte, isWhole bool) {
	length := o.read(offset, moldcast.LengthSize)
	if len(length) < moldcast.LengthSize {
		return nil, false
	}
	size := int(binary.BigEndian.Uint16(length))
	message = o.read(offset+moldcast.LengthSize, size)
	return message, len(message) == size
}

// identify says what the wrong message got is: an earlier one again, a later one, a damaged copy of the wanted one, or
// something that was never sent. Of equal messages it names the one nearest to the index wanted.
func (o *output) identify(got []byte, messages [][]byte, wanted int) string {
	for distance := 1; distance <= len(messages); distance++ {
		if i := wanted - distance; i >= 0 && bytes.Equal(messages[i], got) {
			_, name := o.nameOf(i)
			return "is " + name + " again"
		}
		if i := wanted + distance; i < len(messages) && bytes.Equal(messages[i], got) {
			_, name := o.nameOf(i)
			return "is " + name
		}
	}
	if wanted < len(messages) {
		want := messages[wanted]
		switch same := commonPrefix(got, want); {
		case same == len(got) && same > 0:
			return fmt.Sprintf("has only %d of its %s", same, counted(len(want), "byte"))
		case len(got) == len(want):
			return fmt.Sprintf("differs from it at byte %d of %d", same+1, len(want))
		}
	}
	return fmt.Sprintf("is %s never sent as a message: %s", english.Plural(len(got), "byte that was", "bytes that were"), excerpt(got))
}

const excerptSize = 60

func excerpt(b []byte) string { return fmt.Sprintf("%+q", b[:min(len(b), excerptSize)]) }

// describeDifference compares an output of any format with that of a clean run.
func (o *output) describeDifference() string {
	switch {
	case o.size == 0:
		return "the output is empty"
	case o.want == nil:
		return "" // This is the clean run itself.
	}
	same := o.want[:o.matched]
	start := max(bytes.LastIndexByte(same, '\n')+1, o.matched-excerptSize/2) // the start of the line, unless that is far back
	lineOf := func(b []byte) string {
		if len(b) == 0 {
			return "the end of the file"
		}
		return excerpt(bytes.SplitAfterN(b, []byte("\n"), 2)[0])
	}
	return fmt.Sprintf("the output differs from that of clean at byte %d, in line %d: it has %s, and clean has %s",
		o.matched+1, bytes.Count(same, []byte("\n"))+1, lineOf(o.read(start, excerptSize)), lineOf(o.want[start:]))
}

// counted returns texts such as "1 packet" and "2 packets".
func counted[N int | int64 | uint64](n N, noun string) string {
	return fmt.Sprint(n, " ", english.PluralWord(int(n), noun, ""))
}
