package venuetest_test

import (
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/recovery/venuetest"
)

func unhex(s string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		panic(err)
	}
	return b
}

// talk writes everything before it reads, and then reads until the server closes.
func talk(serve func(net.Conn), request []byte) []byte {
	client, server := net.Pipe()
	go serve(server)
	client.Write(request)
	got, _ := io.ReadAll(client)
	synctest.Wait()
	return got
}

// want matches bytes with a pattern of hex digits, in which T is a time.
func want(t *testing.T, got []byte, pattern string) {
	t.Helper()
	pattern = strings.NewReplacer(" ", "", "T", ".{16}").Replace(pattern)
	if !regexp.MustCompile("^" + pattern + "$").MatchString(hex.EncodeToString(got)) {
		t.Errorf("got %x, want %s", got, pattern)
	}
}

func wantViolations(t *testing.T, v *venuetest.Venue, parts ...string) {
	t.Helper()
	got := v.Violations()
	if len(got) != len(parts) || !regexp.MustCompile(strings.Join(parts, ".*")).MatchString(fmt.Sprint(got)) {
		t.Errorf("got the violations %q, want %q", got, parts)
	}
}

func TestCboeAnswersAcrossARollOverAndCountsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const login = "1e000100 00000000 1601 30303036 4d4b4441 2020 20202020202020202020"
		const request = "11000100 00000000 0903 01 ffffffff 0200"
		var group []byte
		c := &venuetest.Cboe{SubID: "0006", User: "MKDA", Send: func(d []byte) { group = append(group, d...) }}
		c.Add(unhex("0c000201 feffffff 0261 0262"))
		c.Add(unhex("0a000101 01000000 0263"))
		time.AfterFunc(time.Second, func() { want(t, talk(c.Serve, unhex(login)), "0b000100 00000000 030242") })
		want(t, talk(c.Serve, unhex(login+request)), "0b000100 00000000 030241 12000100 00000000 0a04 01 ffffffff 0200 41 (08000000 00000000)+")
		want(t, group, "0a000101 ffffffff 0262 0a000101 01000000 0263")
		c.SetFaults(venuetest.Faults{Silent: true})
		want(t, talk(c.Serve, unhex(login+strings.Repeat(request, 321))), "")
		wantViolations(t, &c.Venue, "no heartbeat", "321 of the second")
	})
}

func TestNYSEPacksAnewAndCountsLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const request = "02000000 05000000 49440000000000000000 0b34"
		var group []byte
		n := &venuetest.NYSE{SourceID: "ID", Product: 11, Channel: 52, Send: func(d []byte) { group = append(group, d...) }}
		n.Add(unhex("14000b01 02000000 0000000000000000 04006400"))
		n.Add(unhex("14000b01 03000000 0000000000000000 04006500"))
		got := talk(n.Serve, unhex("28000b01 07000000 0000000000000000 18000a00"+request))
		want(t, got, "2d000b01 01000000 T 1d000b00 07000000"+request+"30 10000100 01000000 T")
		want(t, group, "18000d02 02000000 T 04006400 04006500 1e001501 04000000 T 0e001f00 04000000 05000000 0b34")
		n.SetFaults(venuetest.Faults{Closes: true})
		for range 100 {
			talk(n.Serve, nil)
		}
		wantViolations(t, &n.Venue, "no Heartbeat Response", "login 101")
	})
}

func fix(body string) string {
	text := strings.ReplaceAll(fmt.Sprintf("9=%d|%s", len(body), body), "|", "\x01")
	var sum byte
	for _, b := range []byte(text) {
		sum += b
	}
	return fmt.Sprintf("%s10=%03d\x01", text, sum)
}

func TestCMEServesOneRequestForEachConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const packet = "07000000 0000000000000000 0a00 0000 0c00 0100 0d00"
		c := &venuetest.CME{User: "u", Password: "p", Channel: 310}
		c.Add(unhex(packet))
		logon, request := fix("35=A|553=u|554=p|"), fix("35=V|1180=310|262=1|1182=7|1183=7|")
		for _, last := range []string{"9=5\x0135=5\x0110=135\x01", "9=5\x0135=5\x0110=136\x01", request} {
			got := talk(c.Serve, []byte(logon+request+last))
			want(t, got, "1700 01000000 T 0b00 0100 9801 0900 0000 1e 1600"+packet+"ca00 02000000 T be00 b400 9901 0900 0000 .{360}")
		}
		wantViolations(t, &c.Venue, "10=136", "35=V")
	})
}

func TestIEXKnowsTheOffsetOfEachMessage(t *testing.T) {
	const stream = "0480 01000000 0a000000"
	x := new(venuetest.IEX)
	x.Add(unhex("0100" + stream + "0700 0200 6400000000000000 0700000000000000 0000000000000000 010061 02006262"))
	got := x.Answer(unhex("0101" + stream + "01000000 0800000000000000 0900000000000000"))
	want(t, got[0], "0100"+stream+"0400 0100 6700000000000000 0800000000000000 T 02006262")
	got = x.Answer(unhex("0101" + stream + "00000000"))
	want(t, got[0], "0100"+stream+"0000 0000 6b00000000000000 0900000000000000 T")
	x.Answer(unhex("0101" + stream + "01000000 0100000000000000 e903000000000000"))
	wantViolations(t, &x.Venue, "more than 1000")
}
