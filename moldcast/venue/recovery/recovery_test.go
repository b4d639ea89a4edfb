package recovery_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

func TestPacketsOfTheCorpusAreWrittenAgain(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(envtest.Corpus(t), "../feeds/real/recovery-packets.txt"))
	if err != nil {
		t.Fatal(err)
	}
	request := recovery.CboeRequest{Unit: 1, First: 14, Count: 1}
	want := map[string]recovery.Message{
		"Login":         recovery.CboeLogin{Login: recovery.Login{SubID: "0006", User: "MKDA"}},
		"LoginResponse": recovery.CboeLoginResponse{Status: recovery.CboeLoggedIn},
		"GapRequest":    request,
		"GapResponse":   recovery.CboeResponse{Request: request, Status: recovery.CboeAccepted},
		"Unavailable":   recovery.NYSEUnavailable{Sent: 0x64e4b985*1e9 + 0x07a21618, First: 753354, Last: 753354, Channel: recovery.NYSEChannel{Product: 11, Channel: 55}},
	}
	parsers := map[string]parser{"cboe": recovery.ParseCboe, "nyse": recovery.ParseNYSE}
	packets := 0
	for line := range strings.Lines(string(text)) {
		if line[0] == '#' {
			continue
		}
		packets++
		words := strings.Fields(line)
		var b []byte
		for _, word := range words[2:] {
			n, _ := strconv.Atoi(word)
			b = append(b, byte(n))
		}
		got, err := parsers[words[0]](b)
		if err != nil || len(got) != 1 {
			t.Fatalf("%s: %v, %v", words[1], got, err)
		}
		if m, ok := want[words[1]]; ok {
			if got[0] != m || !bytes.Equal(m.Append(nil), b) {
				t.Errorf("%s: %+v is written as %v", words[1], got[0], m.Append(nil))
			}
			continue
		}
		var p feed.Packet
		if err := (feed.NYSE{}).Parse(b, &p); err != nil || !bytes.Equal(feed.NYSE{}.Append(nil, &p), b) {
			t.Fatalf("%s is not written again: %v", words[1], err)
		}
		channel, isReset := recovery.NYSEChannelOf(p.Msgs.Next())
		if isReset != (words[1] == "Reset") || isReset && channel != (recovery.NYSEChannel{Product: 11, Channel: 52}) {
			t.Errorf("%s names the channel %v", words[1], channel)
		}
	}
	if packets != 12 {
		t.Errorf("%d packets, want 12", packets)
	}
}

type parser = func([]byte) ([]recovery.Message, error)

func single[M recovery.Message](parse func([]byte) (M, error)) parser {
	return func(b []byte) ([]recovery.Message, error) {
		m, err := parse(b)
		return []recovery.Message{m}, err
	}
}

func frames(r io.Reader, split bufio.SplitFunc) (all []string) {
	s := bufio.NewScanner(r)
	s.Buffer(nil, recovery.MaxFrame)
	s.Split(split)
	for s.Scan() {
		all = append(all, s.Text())
	}
	return all
}

// fuzz checks that frames do not depend on how TCP divides a stream, and that each
// message is the same after it was written again.
func fuzz(f *testing.F, split bufio.SplitFunc, parse parser, seeds ...recovery.Message) {
	survives := func(t testing.TB, m recovery.Message) {
		if again, err := parse(m.Append(nil)); err != nil || !reflect.DeepEqual(again, []recovery.Message{m}) {
			t.Fatalf("%#v became %#v, %v", m, again, err)
		}
	}
	var stream []byte
	for _, m := range seeds {
		survives(f, m)
		stream = m.Append(stream)
		f.Add(m.Append(nil))
	}
	if n := len(frames(bytes.NewReader(stream), split)); n != len(seeds) {
		f.Fatalf("%d frames, want %d", n, len(seeds))
	}
	f.Add(stream)
	f.Fuzz(func(t *testing.T, b []byte) {
		whole := frames(bytes.NewReader(b), split)
		if divided := frames(iotest.OneByteReader(bytes.NewReader(b)), split); !reflect.DeepEqual(whole, divided) {
			t.Fatalf("%q, but byte by byte %q", whole, divided)
		}
		for _, frame := range append(whole, string(b)) {
			if messages, err := parse([]byte(frame)); err == nil {
				for _, m := range messages {
					survives(t, m)
				}
			}
		}
	})
}

func FuzzCboe(f *testing.F) {
	r := recovery.CboeRequest{Unit: 3, First: 1<<32 - 2, Count: 4}
	fuzz(f, recovery.SplitCboe, recovery.ParseCboe, r, recovery.CboeResponse{Request: r, Status: 'O'}, recovery.CboeHeartbeat{Unit: 2},
		recovery.CboeSpinRequest{Type: recovery.CboeOrders, Last: 7}, recovery.CboeOther{Type: 99, Body: []byte{1}},
		recovery.CboeLogin{Login: recovery.Login{SubID: "1", User: "AB", Password: "secret"}}, recovery.CboeLoginResponse{Status: 'N'})
}

func FuzzNYSE(f *testing.F) {
	h := recovery.NYSEHeader{Seq: 7, Sent: 1e18 + 5}
	r := recovery.NYSERequest{Header: recovery.NYSEHeader{Seq: 2}, First: 5, Last: 9, SourceID: "A\x00B", Channel: recovery.NYSEChannel{Product: 1, Channel: 2}}
	fuzz(f, recovery.SplitNYSE, recovery.ParseNYSE, r, recovery.NYSEResponse{Header: h, Request: r, Status: '3'},
		recovery.NYSERefreshRequest{Type: recovery.NYSEMapping, Symbol: 3, Base: recovery.NYSERequest{Header: h, SourceID: "ID"}},
		recovery.NYSEHeartbeat{Header: h}, recovery.NYSEHeartbeatResponse{Header: h, SourceID: "ID"}, recovery.NYSEUnavailable{First: 1, Last: 2})
}

func FuzzCMEClient(f *testing.F) {
	type message = recovery.CMEClientMessage
	if got := string(message{Kind: recovery.CMELogout}.Append(nil)); got != "9=5\x0135=5\x0110=135\x01" {
		f.Errorf("the Logout is %q", got)
	}
	fuzz(f, recovery.SplitCMEClient, single(recovery.ParseCMEClient), message{}, message{Unknown: "x"}, message{Kind: recovery.CMELogout},
		message{Kind: recovery.CMELogon, Login: recovery.Login{User: "u", Password: "10=1"}},
		message{Kind: recovery.CMERequest, Channel: 310, ID: "a", First: 1, Last: 1<<32 - 1})
}

func FuzzCMEServer(f *testing.F) {
	type message = recovery.CMEServerMessage
	seeds := []recovery.Message{message{Kind: recovery.CMEData, Packet: append(make([]byte, 12), 10, 0, 0, 0, 12, 0, 1, 0, 9, 0)}}
	for _, s := range []recovery.CMESchema{recovery.CMECore, recovery.CMERecovery} {
		seeds = append(seeds, message{Kind: recovery.CMELogon, Seq: 1, Schema: s}, message{Kind: recovery.CMELogout, Schema: s, Reason: "why"})
	}
	fuzz(f, recovery.SplitCMEServer, single(recovery.ParseCMEServer), seeds...)
}

func FuzzIEX(f *testing.F) {
	parse := func(b []byte) (r recovery.IEXRequest, err error) {
		err = r.Parse(b)
		return r, err
	}
	fuzz(f, recovery.SplitIEXRequests, single(parse), recovery.IEXRequest{},
		recovery.IEXRequest{Protocol: 0x8004, Channel: 1, Session: 9, Ranges: []moldcast.Range{{First: 1, Next: 2}, {First: 2, Next: 1 << 63}}})
}

func TestIEXSessionsHaveTheNamesOfTheFeed(t *testing.T) {
	for _, channel := range []uint32{1, 2, 0x1ff} {
		segment := append(recovery.IEXRequest{Channel: channel, Session: 0x50a70001}.Append(nil), make([]byte, 24)...)
		segment[24] = 1
		var p feed.Packet
		err := feed.IEX{}.Parse(segment, &p)
		number, _ := recovery.IEXSessionNumber(p.Session)
		if name := recovery.IEXSessionName(number, channel); err != nil || name != p.Session || number != 0x50a70001 {
			t.Errorf("%v, %#x, %v; want %v", name, number, err, p.Session)
		}
	}
}

func TestPasswordsAreNeverPrinted(t *testing.T) {
	for _, c := range []struct {
		feed, line string
		valid      bool
	}{
		{recovery.Cboe, "0001:FIRM:secret:1\r\n", true},
		{recovery.Cboe, "FIRM:secret", false},
		{recovery.Cboe, "0001:FIRM:secret12345", false},
		{recovery.NYSE, "FIRM", true},
		{recovery.NYSE, "a:secret", false},
		{recovery.CME, "a:secret", true},
		{recovery.CME, "a:secret\x0135=5", false},
		{recovery.CME, "secret", false},
		{recovery.IEX, "secret", false},
	} {
		login, err := recovery.ParseLogin(c.feed, c.line)
		var out bytes.Buffer
		fmt.Fprintf(&out, "%v %+v %#[2]v", err, recovery.CboeLogin{Login: login})
		slog.New(slog.NewJSONHandler(&out, nil)).Info("", "login", login)
		if (err == nil) != c.valid || strings.Contains(out.String(), "secret") {
			t.Errorf("%q: %s", c.line, &out)
		}
	}
}

func TestOptionsSayWhatIsWrong(t *testing.T) {
	const group = ",answers=239.255.0.9:9"
	for _, c := range []struct {
		feed       string
		role       recovery.Role
		text, want string
	}{
		{recovery.Cboe, recovery.Server, group + ",answers=3@239.255.0.8:8", "<nil>"},
		{recovery.NYSE, recovery.Client, group + ",login=f,product=0,channel=255", "<nil>"},
		{recovery.CME, recovery.Server, ",channel=310,schema=core", "<nil>"},
		{recovery.IEX, recovery.Client, "", "<nil>"},
		{recovery.Cboe, recovery.Server, "", "add ,answers="},
		{recovery.Cboe, recovery.Client, group, "add ,login="},
		{recovery.Cboe, recovery.Client, ",answers=3@239.255.0.8:8,login=f", "remove the unit"},
		{recovery.Cboe, recovery.Server, ",answers=10.0.0.1:9", "multicast"},
		{recovery.NYSE, recovery.Server, group + ",product=1", "belong together"},
		{recovery.NYSE, recovery.Server, group + ",product=1,channel=256", "0 to 255"},
		{recovery.CME, recovery.Client, ",login=f,channel=1,schema=core", "schema= does not apply"},
		{recovery.CME, recovery.Server, ",channel=1,channel=1", "only once"},
		{recovery.IEX, recovery.Server, group, "answers= does not apply"},
	} {
		o, err := recovery.ParseOptions(c.text)
		if err == nil {
			err = o.Check(c.feed, c.role)
		}
		if !strings.Contains(fmt.Sprint(err), c.want) || err == nil && o.String() != c.text {
			t.Errorf("%s %q: %q, %v; want %s", c.feed, c.text, o, err, c.want)
		}
	}
}
