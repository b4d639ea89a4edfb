package book_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// imageOf applies messages whose sequences begin at first. The books pass through Save and Load after each.
func imageOf(t *testing.T, s stream, first moldcast.Seq) *book.Image {
	books := book.New(s.config(nil))
	for i, m := range s.messages {
		books.Apply(s.decode(first+moldcast.Seq(i), m))
		books = load(t, s.config(nil), books.Save())
	}
	return books.Image(first+moldcast.Seq(len(s.messages)), 1)
}

// with returns a message whose bytes from an offset on are replaced.
func with(m []byte, offset int, text string) []byte {
	return slices.Concat(m[:offset], []byte(text), m[min(len(m), offset+len(text)):])
}

func TestImageHasTheOrdersInTheirPriority(t *testing.T) {
	one := func(p *fields.Protocol, line string) []byte { return encodeAll(p, []string{line}).messages[0] }
	itch := func(line string) []byte { return one(fields.ITCH, line) }
	pitch := func(line string) []byte { return one(fields.PITCH, line) }
	pillar := func(line string) []byte { return one(fields.Pillar, line) }
	plus := func(line string) []byte { return one(fields.DEEPPlus, line) }
	const maintainPriority, lostPosition = "\x03", "\x01"
	openings := map[*fields.Protocol][][]byte{
		fields.ITCH:     {itch("system O"), with(with(itch("add AAA 9 B 100 10"), 0, "F"), 36, "GSCO")},
		fields.PITCH:    {with(pitch("add AAAAAAA 9 B 100 10"), 36, "GSCO")},
		fields.Pillar:   {pillar("directory AAA 6"), pillar("directory BBB 6"), with(pillar("add AAA 9 B 100 10"), 33, "GSCO")},
		fields.DEEPPlus: {plus("system O"), plus("add AAA 9 B 100 10")},
	}
	for _, c := range []struct {
		name     string
		protocol *fields.Protocol
		change   []byte
		want     string
	}{
		{"ITCH cancel", fields.ITCH, itch("cancel AAA 9 40"), "9:60GSCO 5:100"},
		{"ITCH execution", fields.ITCH, itch("execute AAA 9 40 1"), "9:60GSCO 5:100"},
		{"ITCH replace", fields.ITCH, itch("replace AAA 9 3 60 10"), "5:100 3:60GSCO"},
		{"PITCH modify", fields.PITCH, pitch("modify AAA 9 60 10"), "5:100 9:60GSCO"},
		{"PITCH modify that maintains priority", fields.PITCH, with(pitch("modify AAA 9 60 10"), 18, maintainPriority), "9:60GSCO 5:100"},
		{"PITCH modify of the price", fields.PITCH, with(pitch("modify AAA 9 60 9"), 18, maintainPriority), "5:100 9:60GSCO"},
		{"PITCH execution at a price", fields.PITCH, pitch("execute AAA 9 40 1 10 60"), "9:60GSCO 5:100"},
		{"PITCH execution with a new size", fields.PITCH, pitch("execute AAA 9 40 1 10 200"), "5:100 9:200GSCO"},
		{"Pillar modify", fields.Pillar, pillar("modify AAA 9 60 10"), "9:60GSCO 5:100"},
		{"Pillar modify that loses its position", fields.Pillar, with(pillar("modify AAA 9 60 10"), 32, lostPosition), "5:100 9:60GSCO"},
		{"Pillar modify of the price", fields.Pillar, pillar("modify AAA 9 60 9"), "5:100 9:60GSCO"},
		{"Pillar replace", fields.Pillar, pillar("replace AAA 9 3 60 10"), "5:100 3:60GSCO"},
		{"DEEP+ modify", fields.DEEPPlus, plus("modify AAA 9 60 10"), "5:100 9:60"},
		{"DEEP+ modify that maintains priority", fields.DEEPPlus, with(plus("modify AAA 9 60 10"), 1, "\x01"), "9:60 5:100"},
	} {
		s := stream{c.protocol, slices.Concat(openings[c.protocol], [][]byte{one(c.protocol, "add BBB 5 B 100 10"), c.change})}
		// The second sequence passes 2³² between the two orders.
		for _, first := range []moldcast.Seq{1, math.MaxUint32 + 1 - moldcast.Seq(len(openings[c.protocol]))} {
			image := imageOf(t, s, first)
			var got []string
			for _, o := range image.Orders {
				got = append(got, fmt.Sprintf("%d:%d%s", o.ID, o.Size, strings.Trim(string(o.Firm[:]), "\x00")))
			}
			if strings.Join(got, " ") != c.want || image.Fault != "" {
				t.Errorf("%s from %d: got %v with the fault %q, want %s", c.name, first, got, image.Fault, c.want)
			}
		}
	}
}

func TestAnOpeningHasTheNewestPositionOfEachMarketMaker(t *testing.T) {
	s := encodeAll(fields.ITCH, []string{"system O", "directory AAA"})
	position := func(firm, state string) []byte {
		return slices.Concat([]byte("L"), s.messages[1][1:11], []byte(firm+"AAA     YN"+state))
	}
	day := append(s.messages, position("GSCO", "A"), position("MSCO", "A"), position("GSCO", "W"))
	f := book.NewFilter(s.config(nil), []string{"AAA"})
	for i, m := range day {
		f.Skip(m, moldcast.Seq(i+1), &moldcast.Piece{Time: 1})
	}
	if got, _ := f.Opening(6); !slices.EqualFunc(got, slices.Delete(day, 2, 3), bytes.Equal) {
		t.Errorf("the opening is %q", got)
	}
}

func TestImageHasTheNewestNoticesOfEachSymbol(t *testing.T) {
	s := encodeAll(fields.ITCH, []string{
		"system O", "directory BBB", "directory AAA", "status AAA H", "system S", "status AAA T", "add AAA 1 B 100 10", "system Q",
		"operational BBB H X", // of another market
	})
	m := s.messages
	image := imageOf(t, s, 1)
	want := []book.Symbol{{Name: "AAA", Key: 'A', Unit: 1, Notices: [][]byte{m[5], m[2]}}, {Name: "BBB", Key: 'B', Unit: 1, Notices: [][]byte{m[1], m[8]}}}
	if !reflect.DeepEqual(image.Symbols, want) || !reflect.DeepEqual(image.Events, [][]byte{m[0], m[4], m[7]}) {
		t.Errorf("got the symbols %v and the events %q, want %v", image.Symbols, image.Events, want)
	}
}

// A handler checks that the first live message of a symbol follows the number in the refresh.
func TestImageHasTheNumberOfEachMessageAboutANYSESymbol(t *testing.T) {
	s := encodeAll(fields.Pillar, []string{"directory BBB 6", "add BBB 1 B 100 10", "clear BBB"})
	const index = uint32(100_007)
	number := func(n uint32) string { return string(binary.LittleEndian.AppendUint32(nil, n)) }
	mapping, add, clear := s.messages[0], with(s.messages[1], 12, number(4)), with(s.messages[2], 16, number(2))
	oldImbalance := pack(binary.LittleEndian, uint16(67), uint16(105), uint64(0), index, uint32(5), [47]byte{})
	retailInterest := pack(binary.LittleEndian, uint16(17), uint16(114), uint32(0), index, uint32(6), byte('A'))
	s.messages = [][]byte{mapping}
	for _, c := range []struct {
		message []byte
		want    uint32
	}{{add, 4}, {oldImbalance, 5}, {retailInterest, 6}, {clear, 1}} {
		s.messages = append(s.messages, c.message)
		image := imageOf(t, s, 1)
		if got := image.Symbols[0]; got.Number != c.want || got.Key != index || image.Fault != "" {
			t.Errorf("after the type %d: got %+v with the fault %q, want the number %d", c.message[2], got, image.Fault, c.want)
		}
	}
}
