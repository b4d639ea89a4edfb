package cli

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
)

// A second decoder, which shares no code with package fields. It goes by the offsets of the
// specifications: "OFFSET KIND NAME", and at last the size. The kinds are alpha, unsigned,
// signed, price, long price, time of day and epoch time.
const (
	itchHead = "1 u locate 3 u tracking 5 t timestamp "
	iexHead  = " 2 e timestamp 10 a symbol 18 "
)

var itchOffsets = map[byte]string{
	'S': itchHead + "11 a event 12",
	'R': itchHead + `11 a symbol 19 a market_category 20 a financial_status 21 u round_lot_size 25 a round_lots_only
		26 a issue_classification 27 a issue_subtype 29 a authenticity 30 a short_sale_threshold 31 a ipo 32 a luld_tier
		33 a etp 34 u etp_leverage 38 a inverse 39`,
	'H': itchHead + "11 a symbol 19 a state 20 a reserved 21 a reason 25",
	'Y': itchHead + "11 a symbol 19 a action 20",
	'L': itchHead + "11 a mpid 15 a symbol 23 a primary 24 a mode 25 a state 26",
	'V': itchHead + "11 l level_1 19 l level_2 27 l level_3 35",
	'W': itchHead + "11 a breached_level 12",
	'K': itchHead + "11 a symbol 19 u release_time 23 a qualifier 24 p price 28",
	'J': itchHead + "11 a symbol 19 p reference_price 23 p upper_collar 27 p lower_collar 31 u extension 35",
	'h': itchHead + "11 a symbol 19 a market 20 a action 21",
	'A': itchHead + "11 u order 19 a side 20 u shares 24 a symbol 32 p price 36",
	'F': itchHead + "11 u order 19 a side 20 u shares 24 a symbol 32 p price 36 a mpid 40",
	'E': itchHead + "11 u order 19 u shares 23 u match 31",
	'C': itchHead + "11 u order 19 u shares 23 u match 31 a printable 32 p price 36",
	'X': itchHead + "11 u order 19 u shares 23",
	'D': itchHead + "11 u order 19",
	'U': itchHead + "11 u order 19 u new_order 27 u shares 31 p price 35",
	'P': itchHead + "11 u order 19 a side 20 u shares 24 a symbol 32 p price 36 u match 44",
	'Q': itchHead + "11 u shares 19 a symbol 27 p price 31 u match 39 a cross_type 40",
	'B': itchHead + "11 u match 19",
	'I': itchHead + `11 u paired_shares 19 u imbalance_shares 27 a direction 28 a symbol 36 p far_price 40 p near_price
		44 p reference_price 48 a cross_type 49 a price_variation 50`,
	'N': itchHead + "11 a symbol 19 a interest 20",
	'O': itchHead + `11 a symbol 19 a eligible 20 p minimum_price 24 p maximum_price 28 p near_price 32 u near_time
		40 p lower_collar 44 p upper_collar 48`,
}

var iexOffsets = map[byte]string{
	'S': "1 a event 2 e timestamp 10",
	'D': "1 u flags" + iexHead + "u round_lot_size 22 p adjusted_poc_price 30 u luld_tier 31",
	'H': "1 a status" + iexHead + "a reason 22",
	'I': "1 a indicator" + iexHead,
	'O': "1 a status" + iexHead,
	'P': "1 u status" + iexHead + "a detail 19",
	'E': "1 a event" + iexHead,
	'8': "1 u flags" + iexHead + "u size 22 p price 30",
	'5': "1 u flags" + iexHead + "u size 22 p price 30",
	'Q': "1 u flags" + iexHead + "u bid_size 22 p bid_price 30 p ask_price 38 u ask_size 42",
	'T': "1 u flags" + iexHead + "u size 22 p price 30 s trade_id 38",
	'B': "1 u flags" + iexHead + "u size 22 p price 30 s trade_id 38",
	'X': "1 a price_type" + iexHead + "p price 26",
	'A': "1 a auction_type" + iexHead + `u paired_shares 22 p reference_price 30 p indicative_price 38 u imbalance_shares
		42 a imbalance_side 43 u extension 44 u scheduled_time 48 p book_clearing_price 56 p collar_reference_price
		64 p lower_collar 72 p upper_collar 80`,
}

func sizeIn(offsets string) int {
	words := strings.Fields(offsets)
	size, _ := strconv.Atoi(words[len(words)-1])
	return size
}

func decodeByOffsets(offsets string, msg []byte) map[string]any {
	decoded := map[string]any{"type": string(msg[:1])}
	for words := strings.Fields(offsets); len(words) > 1; words = words[3:] {
		from, _ := strconv.Atoi(words[0])
		to, _ := strconv.Atoi(words[3])
		raw := slices.Clone(msg[from:to])
		var letters []rune
		for _, c := range raw {
			letters = append(letters, rune(c))
		}
		if !strings.HasPrefix(offsets, itchHead) {
			slices.Reverse(raw)
		}
		n := new(big.Int).SetBytes(raw)
		switch name, signed := words[2], int64(n.Uint64()); words[1] {
		case "a":
			decoded[name] = strings.TrimRight(string(letters), " ")
		case "u":
			decoded[name] = json.Number(n.String())
		case "s":
			decoded[name] = json.Number(fmt.Sprint(signed))
		case "p":
			decoded[name] = json.Number(big.NewRat(signed, 1e4).FloatString(4))
		case "l":
			decoded[name] = json.Number(new(big.Rat).SetFrac(n, big.NewInt(1e8)).FloatString(8))
		case "t":
			decoded[name] = time.Unix(0, signed).UTC().Format("15:04:05.000000000")
		case "e":
			decoded[name] = time.Unix(0, signed).UTC().Format("2006-01-02T15:04:05.000000000Z")
		}
	}
	if size := sizeIn(offsets); len(msg) > size {
		decoded["extra"] = fmt.Sprintf("%x", msg[size:])
	}
	return decoded
}

// wantDecoded compares `cat --json` with the second decoder, and counts the types.
func wantDecoded(t *testing.T, archive string, offsets map[byte]string) map[string]int {
	t.Helper()
	lines, _ := mustExit(t, 0, archive, "cat", "latest", "--json")
	exported, _ := mustExit(t, 0, archive, "export", "latest", "--format", "binaryfile", "-o", "-")
	d := json.NewDecoder(strings.NewReader(lines))
	d.UseNumber()
	counts := map[string]int{}
	seq := oneSession(t, archive).FirstSeq
	for rest := []byte(exported); len(rest) > 2; seq++ {
		msg := rest[2:][:binary.BigEndian.Uint16(rest)]
		rest = rest[2+len(msg):]
		var got map[string]any
		noError(t, d.Decode(&got))
		want := decodeByOffsets(offsets[msg[0]], msg)
		want["seq"], want["time"], want["name"] = json.Number(fmt.Sprint(seq)), got["time"], got["name"]
		if !maps.Equal(got, want) {
			t.Fatalf("got  %v\nwant %v", got, want)
		}
		counts[string(msg[:1])]++
	}
	if d.More() || len(counts) == 0 {
		t.Error("cat has more messages than export, or both have none")
	}
	return counts
}

func TestCatDecodesEveryType(t *testing.T) {
	t.Parallel()
	random := envtest.Rand(3, 1)
	messages := func(offsets map[byte]string, types string) (all []string) {
		for _, code := range []byte(strings.Repeat(types, 10)) {
			msg := []byte{code}
			for len(msg) < sizeIn(offsets[code]) {
				msg = append(msg, byte(random.Uint32()))
			}
			msg[5] &= 0x3f // a time of day
			if code == 'S' {
				msg[1] = 'O' // not the end of the session
			}
			all = append(all, string(msg))
		}
		return all
	}
	wantDecoded(t, importOf(t, moldOf(0, 1, messages(itchOffsets, "SRHYLVWKJhAFECXDUPQBINO")...)), itchOffsets)
	wantDecoded(t, importOf(t, iexOf(1, 0, 1, messages(iexOffsets, "SDHIOPQTBXA")...)), iexOffsets)
	deep := iexOf(1, 0, 1, messages(iexOffsets, "SDHIOPE85TBXA")...)
	deep.data[2] = 0x04
	wantDecoded(t, importOf(t, deep), iexOffsets)
}

func moldOf(at time.Duration, first int, msgs ...string) dgram {
	d := control(lineA, moldcast.Stamp(at), first, uint16(len(msgs)))
	for _, m := range msgs {
		d.data = moldcast.AppendMessage(d.data, []byte(m))
	}
	return d
}

func importReal(t *testing.T, file string, flags ...string) string {
	archive := archiveDir(t)
	mustExit(t, 0, archive, append([]string{"import", filepath.Join(envtest.Corpus(t), file)}, flags...)...)
	return archive
}

func TestCatDecodesRealFiles(t *testing.T) {
	envtest.LongOnly(t)
	for _, file := range []string{"../feeds/iex-2026/deep.pcap.zst", "iex-tops-2017/TOPS16.pcap.gz", "../feeds/iex-2026/tops.pcap.zst"}[:envtest.Size(3, 2)] {
		t.Log(file, wantDecoded(t, importReal(t, file), iexOffsets))
	}
	t.Log(wantDecoded(t, importReal(t, "nasdaq-totalview-2016/nasdaq.pcap"), itchOffsets))
	for _, file := range []string{"itch50-2019/start-of-day-1000.itch", "itch50-2019/open-1000.itch"} {
		t.Log(file, wantDecoded(t, importReal(t, file, "--session", "S"), itchOffsets))
	}
}

func TestCountsOfRealAAPL(t *testing.T) {
	envtest.LongOnly(t)
	const file = "../feeds/real/01302020.aapl.itch.zst"
	wantLines := func(archive string, want int, args ...string) {
		t.Helper()
		if out, _ := mustExit(t, 0, archive, args...); strings.Count(out, "\n") != want {
			t.Errorf("%v: %d lines, want %d", args, strings.Count(out, "\n"), want)
		}
	}
	archive := importReal(t, file, "--itch")
	wantDecoded(t, archive, itchOffsets)
	wantLines(archive, 10_000, "cat", "20200130", "--symbol", "AAPL")
	wantLines(archive, 1089, "cat", "20200130", "--type", "E,C,P,Q")

	compressed, err := os.ReadFile(filepath.Join(envtest.Corpus(t), file))
	noError(t, err)
	r, _, free, err := capfile.Decompress(bytes.NewReader(compressed))
	noError(t, err)
	defer free()
	content, err := io.ReadAll(r)
	noError(t, err)
	startOfDay := binaryFile([]byte("S\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01O"))
	archive = archiveDir(t)
	mustExit(t, 0, archive, "import", "--itch", tempFile(t, "S013020-v50.txt", append(startOfDay, content...)))
	wantLines(archive, 1+1089, "export", "20200130", "--what", "trades", "-o", "-")
	wantLines(archive, 1+2792, "export", "20200130", "--what", "quotes", "-o", "-")
}
