package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/capture/capfile"
	"github.com/moldtape/moldtape/cmd/internal/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
)

// streamSet is what the first reading of the captures found.
type streamSet struct {
	survey *capfile.Survey
	target map[*capfile.Flow]target
	began  []moldcast.Stamp // the time of the first message of each capture
}

// A target is where the packets of a flow go.
type target struct {
	name    string
	channel *importer.Channel
	line    uint8 // moldcast.AnswerLine for retransmissions
}

// survey reads every capture once to find its streams. The second reading
// reports the faults of the files.
func (r *importRun) survey(ctx context.Context) (*streamSet, error) {
	set := &streamSet{
		survey: capfile.NewSurvey(capfile.SurveyOptions{Only: r.filter, Protocol: r.protocol}),
		target: make(map[*capfile.Flow]target),
	}
	flowsOf := make(map[*input]map[netip.AddrPort]bool)
	damaged := make(map[*input]bool)
	for i, in := range r.inputs {
		if !isCapture(r.kinds[i]) {
			continue
		}
		flows := make(map[netip.AddrPort]bool)
		flowsOf[in] = flows
		var last [2]netip.AddrPort // of which nearly all packets are
		var began moldcast.Stamp
		err := r.packets(ctx, in, func(p *capfile.Packet) error {
			set.survey.Add(p)
			if began == 0 && hasMessages(p) {
				began = p.Stamp
			}
			if p.Dst != last[0] && p.Dst != last[1] && len(flows) < 1<<14 {
				flows[p.Dst], last = true, [2]netip.AddrPort{p.Dst, last[0]}
			}
			return nil
		})
		set.began = append(set.began, cmp.Or(began, math.MaxInt64))
		var cf *capfile.FormatError
		if errors.As(err, &cf) {
			damaged[in] = true
		} else if err != nil {
			return nil, err
		}
	}
	set.survey.Finish()
	if n := set.survey.Overflow(); n > 0 {
		r.env.log.Warn("the files have too many flows, so some were not examined; --filter G:P selects one", "datagrams", n)
	}
	r.assignChannels(set)
	r.listFlows(set)
	for _, in := range r.inputs {
		if flowsOf[in] != nil {
			r.noStream(in, set.survey, flowsOf[in], damaged[in])
		}
	}
	return set, nil
}

func hasMessages(p *capfile.Packet) bool {
	return slices.ContainsFunc([]capfile.Protocol{capfile.MoldUDP64, capfile.IEXTP}, func(protocol capfile.Protocol) bool {
		parsed, err := protocol.Parse(p.Payload, new([]byte))
		return err == nil && parsed.Kind == moldcast.Data
	})
}

// assignChannels sets the target of each stream.
func (r *importRun) assignChannels(set *streamSet) {
	channels := set.survey.Channels()
	for i, flows := range channels {
		lead := flows[0].Dst
		name := r.channelName(flows, channels[:i])
		channel := r.im.Channel(name)
		for _, f := range flows {
			t := target{name, channel, moldcast.AnswerLine}
			if f.Dst.Addr().IsMulticast() || !lead.Addr().IsMulticast() {
				t.line = channel.Line(f.Dst.String())
			}
			set.target[f] = t
		}
	}
}

// channelName names the channel of flows, and warns if an earlier channel has the
// same session name. --channel merges them unless their messages differ.
func (r *importRun) channelName(flows capfile.Channel, earlier []capfile.Channel) string {
	own := channelOf(flows[0].Dst)
	relation, other := capfile.Unrelated, netip.AddrPort{}
	for _, c := range earlier {
		if rel := c.Relation(flows...); rel > relation {
			relation, other = rel, c[0].Dst
		}
	}
	log := r.env.log.With("group", flows[0].Dst, "other", other)
	switch {
	case relation == capfile.Unrelated:
	case relation == capfile.Differing:
		log.Warn("two groups have the same session name but different messages, so they become separate channels", "channel", own)
		return own
	case r.flags.channel == "":
		log.Warn("two groups have the same session name but no common message, so they become separate channels", "hint", "--channel NAME merges them")
	default:
		log.Warn("two groups have the same session name but no common message; --channel merges them")
	}
	return cmp.Or(r.flags.channel, own)
}

// listFlows adds the streams and the refused flows to the summary.
func (r *importRun) listFlows(set *streamSet) {
	for _, f := range set.survey.Flows() {
		if f.Protocol == 0 {
			if len(r.sum.Refused) < maxFaultsListed {
				r.sum.Refused = append(r.sum.Refused, importRefused{Group: f.Dst.String(), Datagrams: f.Datagrams, Reason: f.Why})
			}
			continue
		}
		s := importStream{Group: f.Dst.String(), Protocol: f.Protocol.String(), Channel: set.target[f].name, Datagrams: f.Datagrams}
		for _, n := range f.Sessions {
			s.Sessions = append(s.Sessions, n.String())
		}
		r.sum.Streams = append(r.sum.Streams, s)
	}
}

// channelOf converts a group and port to a valid channel name.
func channelOf(a netip.AddrPort) string {
	if a.Addr().Is4() {
		return a.String()
	}
	return strings.NewReplacer("[", "", "]", "", "%", "-").Replace(a.String())
}

// noStream reports a fault if none of the flows of a file is a stream.
func (r *importRun) noStream(in *input, s *capfile.Survey, flows map[netip.AddrPort]bool, damaged bool) {
	var why []string
	for _, f := range s.Flows() {
		if !flows[f.Dst] {
			continue
		}
		if f.Protocol != 0 {
			return
		}
		why = append(why, fmt.Sprintf("%v: %s", f.Dst, f.Why))
	}
	line := in.name + ": no MoldUDP64 or IEX-TP stream"
	switch {
	case len(why) == 0 && damaged:
		return // what is wrong with the file says enough
	case len(why) == 0 && len(r.filter) > 0:
		line += " to " + strings.Join(r.flags.filter, ", ")
	case len(why) == 0:
		line += ": it holds no UDP over IP"
	default:
		line += " (" + strings.Join(why[:min(len(why), 3)], "; ")
		if len(why) > 3 {
			line += fmt.Sprintf("; and %d flows more", len(why)-3)
		}
		line += ")"
		if len(r.filter) == 0 {
			line += "; --filter G:P takes a flow all the same"
		}
	}
	r.say(line)
}

// packets reads one capture file.
func (r *importRun) packets(ctx context.Context, in *input, each func(*capfile.Packet) error) error {
	raw, err := in.rewind(r.tick)
	if err != nil {
		return err
	}
	x, err := capfile.NewReader(raw, capfile.Options{Checksums: true})
	if err != nil {
		return err
	}
	defer x.Close()
	var p capfile.Packet
	for n := 0; ; n++ {
		if n%1024 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		err := x.Read(&p)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := each(&p); err != nil {
			return err
		}
	}
}

// capture imports one capture file.
func (r *importRun) capture(ctx context.Context, in *input, sum *importFile, set *streamSet) error {
	var lastFlow *capfile.Flow
	var to target
	out := arbiter.Packet{Origin: new(arbiter.Origin)}
	var scratch []byte
	err := r.packets(ctx, in, func(p *capfile.Packet) error {
		flow, fault := set.survey.Judge(p)
		if flow == nil {
			return nil
		}
		bad := func(reason string) error {
			r.fault(importFault{File: in.name, Position: p.Pos, Frame: p.Frame, Reason: reason})
			return nil
		}
		if fault != capfile.Whole {
			return bad(fault.String())
		}
		pk, err := flow.Protocol.Parse(p.Payload, &scratch)
		if err != nil {
			return bad("malformed: " + err.Error())
		}
		if r.session != nil && pk.Session != *r.session {
			return nil
		}
		if pk.Session != out.Session && len(r.filter) == 0 && !capfile.Plausible(pk.Session) {
			name := pk.Session
			return bad(fmt.Sprintf("implausible session %x", name[:]))
		}
		if n := tooLong(pk.Msgs); n > 0 {
			return bad(fmt.Sprintf("message of %d bytes, the longest is %d", n, moldcast.MaxMessage))
		}
		sum.Packets++
		if flow != lastFlow {
			lastFlow, to = flow, set.target[flow]
		}
		out.Packet.Packet, out.Line, out.Sender, out.Stamp = pk, int(to.line), p.Src, p.Stamp
		if p.Stamp == 0 {
			out.Stamp = moldcast.StampOf(in.time)
		}
		*out.Origin = arbiter.Origin{Pos: p.Pos, Frame: p.Frame, Untimed: p.Stamp == 0, Arrival: out.Stamp, Line: to.line}
		if to.line == moldcast.AnswerLine {
			out.Line, out.Origin.Flags = 0, moldcast.Repaired
			return to.channel.AddAnswer(&out)
		}
		return to.channel.Add(&out)
	})
	if err == nil || ctx.Err() != nil {
		return err
	}
	var cf *capfile.FormatError
	if errors.As(err, &cf) {
		return r.readFault(in, err)
	}
	return err
}

// tooLong is the length of the first message that no IPv4 datagram can carry;
// 0 where there is none.
func tooLong(m moldcast.Messages) int {
	if len(m.Framed()) <= moldcast.MaxMessage+moldcast.LengthSize {
		return 0
	}
	for m.Len() > 0 {
		if d := m.Next(); len(d) > moldcast.MaxMessage {
			return len(d)
		}
	}
	return 0
}
