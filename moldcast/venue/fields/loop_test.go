package fields_test

import (
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// selectedInLoop counts the messages of a symbol in the datagrams of a loop, which must all be decoded.
func selectedInLoop(t *testing.T, venue, symbol string, datagrams [][]byte, schemas ...*fields.Schema) (n int) {
	t.Helper()
	framing, err := feed.ByName(venue + feed.LoopSuffix)
	if err != nil {
		t.Fatal(err)
	}
	var sample []moldcast.Piece
	for _, d := range datagrams {
		sample = append(sample, moldcast.Piece{Msgs: moldcast.MessagesOf(moldcast.AppendMessage(nil, d), 1)})
	}
	p, _ := fields.Detect(framing.Properties().Feed(0), sample, schemas...)
	s, err := fields.NewSelector(p, nil, []string{symbol})
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range datagrams {
		s.Select(&fields.Message{Data: d}, func(*fields.Message) { n++ })
	}
	if s.Undecoded > 0 || s.Rekeyed {
		t.Errorf("%d undecoded, rekeyed %v: %s", s.Undecoded, s.Rekeyed, p.Problem)
	}
	return n
}

func TestARefreshOfNYSEIsDecoded(t *testing.T) {
	refresh := func(message []byte) []byte {
		return le(u16(24+len(message)), u8(19), u8(2), u32(1), u64(0), pillar(35, u16(2), u16(2)), message)
	}
	heartbeat := le(u16(16), u8(1), u8(0), u32(1), u64(0))
	all := [][]byte{refresh(pillarMapping(5, "IBM", 4)), heartbeat, refresh(pillarAdd(5)), refresh(pillarAdd(6))}
	if n := selectedInLoop(t, feed.NYSEName, "IBM", all); n != 2 {
		t.Errorf("%d messages, want 2", n)
	}
}

func TestTheSymbolOfCoinbasesSnapshotsFollowsFromThePacket(t *testing.T) {
	schema := parse(t, `<messageSchema id="7" version="1"><types><composite name="messageHeader">
		<type name="frameLength" primitiveType="uint16"/><type name="blockLength" primitiveType="uint16"/>
		<type name="templateId" primitiveType="uint16"/><type name="schemaId" primitiveType="uint16"/>
		<type name="version" primitiveType="uint16"/></composite><type name="Text" primitiveType="char" length="3"/></types>
		<message name="Update" id="20"><field name="instrumentId" id="1" type="int32"/></message>
		<message name="Start" id="110"><field name="symbol" id="1" type="Text"/></message>
		<message name="Order" id="120"><field name="note" id="1" type="Text"/></message></messageSchema>`)
	packet := func(instrument u32, template u16, text string) []byte {
		return le(u64(1), u64(9), u16(1), u8(2), u8(1), instrument, u16(13), header(3, template, 1), text)
	}
	round := [][]byte{packet(44, 110, "BIT"), packet(44, 120, "one"), packet(45, 110, "TEC"), packet(45, 120, "two")}
	for _, symbol := range []string{"44", "BIT"} {
		if n := selectedInLoop(t, "coinbase", symbol, append(round, round...), schema); n != 4 {
			t.Errorf("%s: %d messages, want 4", symbol, n)
		}
	}
}
