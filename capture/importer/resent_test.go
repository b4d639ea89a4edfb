package importer_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// The group is lower than the lines, and must not give the channel its name.
var resendGroup = netip.MustParseAddrPort("239.1.1.0:26400")

// A resendingVenue describes the packets of a feed that has retransmission groups.
type resendingVenue struct {
	framing feed.Framing
	prefix  string // of a message of 10 bytes
	resent  uint32 // the flags
}

var resendingVenues = []resendingVenue{{feed.NYSE{}, "\x0a\x00d\x00", 15}, {feed.CTA{}, "\x00\x0aTT", 'V'}, {feed.Cboe{}, "\x0a\x21..", 0}}

func (v resendingVenue) packet(to netip.AddrPort, ms, first, count int, flags uint32) dgram {
	var framed []byte
	for i := range count {
		framed = moldcast.AppendMessage(framed, fmt.Appendf(nil, "%s%06d", v.prefix, first+i))
	}
	p := feed.Packet{Unit: 1, Header: moldcast.Header{Sent: t0 + moldcast.Stamp(ms)*1e6, Flags: flags},
		First: moldcast.Seq(first),
		Msgs:  moldcast.MessagesOf(framed, count)}
	return dgram{p.Header.Sent, to, v.framing.Append(nil, &p)}
}

func importByTime(t *testing.T, cfg config, parts ...[]dgram) *importer.Report {
	all := slices.Concat(parts...)
	slices.SortStableFunc(all, func(a, b dgram) int { return cmp.Compare(a.at, b.at) })
	return tryImport(t, archiveDir(t), cfg, captureFile(t, "day.pcap", all...))
}

func outcomeOf(r *importer.Report) string {
	text := fmt.Sprint(describeTakes(r), faultsOf(r))
	for _, s := range r.Sessions {
		text += fmt.Sprintln("", s.Verdict, s.Messages, s.Conflicts, s.Heartbeats, s.Unsequenced)
	}
	return text
}

// Whatever a group marks as resent, the result is that of a line without loss.
func TestRetransmissionGroupOnlyFillsGaps(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	for seed := range uint64(envtest.Size(90, 6)) {
		random := envtest.Rand(seed, 36)
		v, first := resendingVenues[seed%2], []int{1, 5001}[seed/2%2]
		var line, lost, group []dgram
		group = append(group, v.packet(resendGroup, 1200, first, 10, v.resent)) // This can be compared.
		for i := range 500 {
			d := v.packet(lineA, 1000+10*i, first+10*i, 10, 0)
			if i%100 != 50 {
				line = append(line, d)
				continue
			}
			lost = append(lost, d)
			group = append(group, v.packet(resendGroup, 1002+10*i+random.IntN(2)*random.IntN(900), first+10*i, 10, v.resent))
		}
		for range random.IntN(4) {
			at, q := 3000+random.IntN(4000), 1+random.IntN(2)*random.IntN(first+1000)
			if q < first {
				q = min(q, first-1400) // A nearer one would extend the take.
			}
			for i := range 20 {
				group = append(group, v.packet(resendGroup, at+i, q+7*i, 7, v.resent))
			}
		}
		if at := random.IntN(2000); v.framing == (feed.NYSE{}) {
			reset := resendingVenue{framing: v.framing, prefix: "\x0a\x00\x01\x00"}.packet(resendGroup, at, 1, 1, 12)
			group = append(group, reset, v.packet(resendGroup, at+1000, 2, 0, 1), v.packet(resendGroup, 4000, 9, 1, 21))
		}
		cfg := config{Channel: []string{"", "named"}[random.IntN(2)]}
		got, want := outcomeOf(importByTime(t, cfg, line, group)), outcomeOf(importByTime(t, cfg, line, lost))
		if got != want {
			t.Errorf("seed %d: got %q, want %q", seed, got, want)
		}
	}
}

func TestAnIdleGroupLeavesTheNameToTheLine(t *testing.T) {
	nyse, reset := resendingVenues[0], resendingVenue{framing: feed.NYSE{}, prefix: "\x0a\x00\x01\x00"}
	line := []dgram{nyse.packet(lineA, 10, 501, 10, 0), nyse.packet(lineA, 20, 511, 10, 0)}
	group := []dgram{reset.packet(resendGroup, 0, 1, 1, 12), nyse.packet(resendGroup, 1000, 2, 0, 1)}
	if got := outcomeOf(importByTime(t, config{Channel: "named"}, line, group)); !strings.Contains(got, "named/20160913@1 501..520") {
		t.Error(got)
	}
}

func TestRetransmissionsAloneAreRefusedWithAdvice(t *testing.T) {
	v := resendingVenues[0]
	r := importByTime(t, config{}, []dgram{v.packet(resendGroup, 0, 1, 10, v.resent)})
	if len(r.Sessions) > 0 || !strings.Contains(faultsOf(r), "--feed raw") {
		t.Error(outcomeOf(r))
	}
}

func TestAShortLineThatGoesBackIsNoGroup(t *testing.T) {
	cboe, next := resendingVenues[2], resendingVenue{framing: feed.Cboe{}, prefix: "\x0a\x22.."}
	var packets []dgram
	for i := range 200 {
		packets = append(packets, cboe.packet(lineA, 50*i, 5001+10*i, 10, 0))
	}
	for i := range 30 {
		packets = append(packets, cboe.packet(resendGroup, 501+50*i, 5101+10*i, 10, 0), next.packet(resendGroup, 5000+50*i, 1+10*i, 10, 0))
	}
	if got := outcomeOf(importByTime(t, config{}, packets)); !strings.Contains(got, "@2 1..300") {
		t.Error(got)
	}
}

// However much a stream resembles a retransmission group, none of its messages is lost.
func TestNoMessageOfALineIsLost(t *testing.T) {
	t.Parallel()
	nyse, cboe := resendingVenues[0], resendingVenues[2]
	otherNYSE, otherCboe := resendingVenue{framing: feed.NYSE{}, prefix: "\x0a\x00e\x00"}, resendingVenue{framing: feed.Cboe{}, prefix: "\x0a\x22.."}
	reset := resendingVenue{framing: feed.NYSE{}, prefix: "\x0a\x00\x01\x00"}
	idle := cboeOf(resendGroup, 1500*time.Millisecond, 1, 0)
	for _, c := range []struct {
		what   string
		venue  resendingVenue
		others []dgram
		adds   uint64
	}{
		{"a line that outlives the other", cboe, []dgram{idle, cboe.packet(resendGroup, 3100, 291, 30, 0)}, 20},
		{"a late line within a hole", cboe, []dgram{cboe.packet(resendGroup, 2000, 103, 5, 0)}, 5},
		{"a group within a hole", cboe, []dgram{idle, cboe.packet(resendGroup, 1200, 103, 5, 0)}, 5},
		{"another market", cboe, []dgram{idle, otherCboe.packet(resendGroup, 1200, 50, 5, 0)}, 5},
		{"a quiet channel", nyse, []dgram{reset.packet(resendGroup, 0, 1, 1, 12), nyse.packet(resendGroup, 1000, 2, 0, 1)}, 1},
		{"a group above the head", nyse, []dgram{nyse.packet(resendGroup, 3100, 291, 30, 15)}, 20},
		{"the group of another channel", nyse, []dgram{otherNYSE.packet(resendGroup, 2000, 50, 5, 15)}, 5},
	} {
		var line []dgram
		for q := 1; q < 300; q += 10 {
			if q != 101 {
				line = append(line, c.venue.packet(lineA, 10*q, q, 10, 0))
			}
		}
		r := importByTime(t, config{}, line, c.others)
		var stored uint64
		for _, s := range r.Sessions {
			stored += s.Messages
		}
		if stored != 290+c.adds {
			t.Errorf("%s: %s", c.what, outcomeOf(r))
		}
	}
}
