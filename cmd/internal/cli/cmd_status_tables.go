package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store/bucket"
)

// This file formats the status of a node for "moldtape status". Problems come first, grouped by their cause. A node may
// have hundreds of channels, so the tables of recordings and lines appear only for a few channels, or on request.
//
// A gap is a range of missing messages that is still being requested. The field Holes of a recording counts these open gaps
// together with the ranges that are lost, and the column HOLES shows only the lost ones.

const maxDetailed = 3 // channels whose tables are shown by default

// statusTables selects what format shows.
type statusTables struct {
	Zone    term.Zone
	Clients bool // the clients of the request server, instead of the channels
	Readers bool // each reader of a recovery stream
	All     bool // also the closed recordings of a capture
	Named   bool // the status is that of one channel

	tiles map[string]health.Tile // by channel: its state in one word, and its number of lost messages
}

// format returns the tables. They contain no control characters except line ends.
func (o statusTables) format(d httpd.Document) string {
	w := new(strings.Builder)
	o.tiles = map[string]health.Tile{}
	channelsByState := map[string]int{}
	for _, tile := range d.Health.Channels {
		o.tiles[tile.Channel] = tile
		channelsByState[tile.Word]++
	}
	o.printProblems(w, d.Health.Problems)
	if d.Upload != nil {
		term.Fprintf(w, "upload to %s\n\n", backlogText(d.Upload, o.Zone))
	}
	switch {
	case o.Clients:
		printClients(w, d.Requests, d.Time)
	case d.Relay != "": // The node only passes on the order books of another node, and has no channels.
		term.Fprintf(w, "relay of %s\n", d.Relay)
	case len(o.tiles) > maxDetailed && !o.All && !o.Named:
		term.Fprintf(w, "%s: %s\n", term.Count(len(o.tiles), "channel"), countsText(channelsByState))
		term.Fprintf(w, "The node has run for %v. Add the name of a channel, or --all, for the tables.\n", d.Time.Sub(d.Started).Round(time.Second))
	case d.Role == httpd.RoleRetransmit:
		o.printServed(w, d)
	default:
		o.printSessions(w, d.Captured)
		printLineStates(w, d.Captured)
		printVenues(w, d.Captured)
		for _, c := range d.Captured {
			printGaps(w, c)
		}
	}
	if n := d.Omitted; n.Pruned+n.Older > 0 && !o.Clients {
		term.Fprintf(w, "\n--all also lists %s pruned and %s.\n", term.Comma(n.Pruned), term.Count(n.Older, "older recording"))
	}
	if r := d.Streams; r != nil && r.Readers > 0 {
		term.Fprintf(w, "\n%s of recovery streams: %s\n", term.Count(r.Readers, "reader"), countsText(r.States))
	}
	if l := d.Live; l != nil && (l.Logins+l.Refused > 0 || d.Relay != "") { // the clients of the live order books
		term.Fprintf(w, "\n%s: %s, %s refused, %s closed as too slow, %s sent\n", term.Count(l.Clients, "book client"),
			term.Count(l.Logins, "login"), term.Comma(l.Refused), term.Comma(l.ClosedSlow), term.Bytes(l.Bytes))
		if l.LastRestart != "" {
			term.Fprintf(w, "last failure or change of the input at %s\n", l.LastRestart)
		}
	}
	if o.Readers {
		printReaders(w, d.Streams, d.Time)
	}
	return w.String()
}

// formatReplay describes a replay from the JSON of its status.
func formatReplay(text []byte, zone term.Zone) (string, error) {
	var s replay.RemoteStatus
	if err := json.Unmarshal(text, &s); err != nil {
		return "", fmt.Errorf("the answer is not the status of a replay: %w", err)
	}
	w := new(strings.Builder)
	t := term.NewTable(w, "REPLAY", zone.Title("POSITION"), "END\tDONE\tMESSAGES\tLATE")
	t.Row(s.State, zone.Time(s.Position), zone.Time(&s.End), fmt.Sprintf("%d%%", int(s.Percent)), term.Comma(s.Messages), term.Seconds(s.Late))
	t.Flush()
	printList(w, "RECORDING\tLINE\tPACKETS\tDROPPED\tDUPLICATED\tREORDERED\tDELAYED\tIMPAIRMENT", s.Impaired, func(t term.Table, l replay.LineReport) {
		t.Row(l.Session, l.Line, term.Comma(l.Packets), term.Comma(l.Lost),
			term.Comma(l.Duplicated), term.Comma(l.Reordered), term.Comma(l.Delayed), l.Impairment)
	})
	return w.String(), nil
}

// printSessions lists the recordings of each channel that are still open, or that may lack messages. If a channel has no such
// recording, it lists the last one.
func (o statusTables) printSessions(w io.Writer, channels []capture.Status) {
	t := term.NewTable(w, "CHANNEL\tSTATE\tRECORDING\tSEQUENCES\tGAPS\tHOLES\tLOST\tSYNC DELAY\tMSGS/S\tVERDICT")
	for _, c := range channels {
		name, state := c.Channel, o.tiles[c.Channel].Word
		rate := term.Comma(int64(c.Rate.Messages + 0.5))
		lost := term.Comma(o.tiles[c.Channel].Lost)
		shown := slices.DeleteFunc(slices.Clone(c.Sessions), func(s capture.SessionStatus) bool {
			isClosed := s.Timing == nil // Only an open recording has a Timing.
			return isClosed && s.Verdict.Sound() && !o.All
		})
		if len(c.Sessions) == 0 {
			t.Row(name, state, "-", "-", "-", "-", lost, "-", rate, "-")
		} else if len(shown) == 0 {
			shown = c.Sessions[len(c.Sessions)-1:]
		}
		for _, s := range shown {
			t.Row(name, state, takeName(s.Session.String(), s.Take), storedSpan(s.FirstSeq, s.HeadSeq), s.OpenGaps, s.Holes-s.OpenGaps, lost, term.Seconds(s.LagSeconds), rate, s.Verdict)
			// Only the first row has the figures of the channel.
			name, state = "", ""
			rate, lost = "", ""
		}
	}
	t.Flush()
	for _, c := range channels {
		if c.Strays > 0 {
			term.Fprintf(w, "%s: %s since the start; `moldtape cat RECORDING --strays` prints them\n", c.Channel, term.Count(c.Strays, "stray message"))
		}
	}
}

func printLineStates(w io.Writer, channels []capture.Status) {
	t := term.NewTable(w, "\nCHANNEL\tLINE\tADDRESS\tSTATE\tPACKETS\tMESSAGES\tLINE LOSS\tFASTEST\tLAG 50%\t99%\tMAX\tREORDER DEPTH\tSENDERS")
	defer t.Flush()
	for _, c := range channels {
		for _, l := range c.Lines {
			lag := [3]any{"-", "-", "-"}
			if l.Skew.Count > 0 {
				lag = [3]any{term.Seconds(l.Skew.P50), term.Seconds(l.Skew.P99), term.Seconds(l.Skew.Max)}
			}
			t.Row(c.Channel, l.Line, l.Addr, l.State, term.Comma(l.Packets), term.Comma(l.Messages), lossText(l), firstText(l), lag[0], lag[1], lag[2], l.Disorder.Max, sendersOf(c, l.Line))
		}
	}
}

// sendersOf lists the addresses that have sent on a line.
func sendersOf(c capture.Status, line string) string {
	var list []string
	for _, s := range c.Senders {
		if s.Line == line {
			list = append(list, s.Addr.String())
		}
	}
	return cmp.Or(term.Some(list), "-")
}

// printProblems prints a few lines for each cause, however many channels it affects. Without --all, the first case stands for
// the others.
func (o statusTables) printProblems(w io.Writer, groups []health.Group) {
	for _, g := range groups {
		heading := strings.ToUpper(string(g.Severity)) + ": " + g.Headline
		if since := g.Cases[0].Since; !since.IsZero() {
			heading += fmt.Sprintf(", since %s (%v)", o.Zone.Time(&since), o.Zone)
		}
		term.Fprintln(w, heading)
		shown := 1
		if o.All {
			shown = len(g.Cases)
		}
		for _, p := range g.Cases[:shown] {
			term.Fprintf(w, "  %s\n", strings.TrimPrefix(p.Channel+": "+p.Text, ": "))
		}
		if others := g.Channels()[1:]; len(others) > 0 && !o.All {
			term.Fprintf(w, "  the same cause affects %s\n", term.Some(others))
		}
		term.Fprintf(w, "  next: %s\n\n", g.Advice)
	}
}

// printGaps lists the first open gaps of a channel, and the ranges that it is fetching from other nodes.
func printGaps(w io.Writer, c capture.Status) {
	if c.Open != nil {
		term.Fprintf(w, "\n%s: %s, beginning with\n", c.Channel, term.Count(c.Open.Gaps, "open gap"))
		for _, g := range c.Open.Ranges {
			term.Fprintf(w, "  %s %d..%d, %s\n", takeName(g.Session.String(), g.Take), g.FirstSeq, g.LastSeq, term.Count(g.Tries, "attempt"))
		}
	}
	for _, r := range c.Recovering {
		term.Fprintf(w, "\n%s: fetching %s %d..%d from %s, %s so far\n", c.Channel, r.Session, r.FirstSeq, r.LastSeq, r.Peer, term.Count(r.Messages, "message"))
	}
}

// printServed lists the recordings that "moldtape retransmit" serves, and the totals of its requests.
func (o statusTables) printServed(w io.Writer, d httpd.Document) {
	t := term.NewTable(w, "CHANNEL\tSTATE\tRECORDING\tRECORDING STATE\tSEQUENCES\tMESSAGES\tHOLES", o.Zone.Title("TO"), "VERDICT")
	for _, c := range d.Served {
		name, state := c.Channel, o.tiles[c.Channel].Word
		for _, s := range c.Sessions {
			t.Row(name, state, takeName(s.Session, s.Take), s.State, storedSpan(s.FirstSeq, s.HeadSeq), term.Comma(s.Messages), s.Holes-s.OpenGaps, o.Zone.Time(s.LastTime), s.Verdict)
			name, state = "", ""
		}
	}
	t.Flush()
	if r := d.Requests; r != nil {
		term.Fprintf(w, "\n%s: %s answered, refused: %s\n", term.Count(r.Requests, "request"), term.Comma(r.Answered), countsText(r.Refused))
	}
}

// printVenues lists the venues' own servers, and what is left of the day's quota.
func printVenues(w io.Writer, channels []capture.Status) {
	if !slices.ContainsFunc(channels, func(c capture.Status) bool { return len(c.Venues) > 0 }) {
		return
	}
	term.Fprintln(w)
	t := term.NewTable(w, "CHANNEL\tREQUEST SERVER\tSTATE\tREQUESTS\tREFUSED\tQUOTA LEFT")
	for _, c := range channels {
		for _, v := range c.Venues {
			var left []string
			for _, q := range v.Quota {
				if what, ofDay := strings.CutSuffix(q.Name, "_per_day"); ofDay {
					left = append(left, fmt.Sprintf("%s of %s %s", term.Comma(q.Left), term.Comma(q.Limit), what))
				}
			}
			t.Row(c.Channel, v.Addr, v.State, term.Comma(v.Requests), term.Comma(v.Refused), cmp.Or(strings.Join(left, ", "), "no limit"))
		}
	}
	t.Flush()
}

func printClients(w io.Writer, r *retransmit.Report, now time.Time) {
	switch {
	case r == nil:
		term.Fprintln(w, "The node has no request server.")
		return
	case len(r.Top) == 0:
		term.Fprintln(w, "No request has been received yet.")
		return
	}
	t := term.NewTable(w, "CLIENT\tSERVER\tREQUESTS\tANSWERED\tBYTES\tLAST REQUEST\tLOWEST\tIDLE\tALLOWED\tREFUSED")
	for _, c := range r.Top {
		last, lowest := "-", "-"
		if c.Session != nil {
			last = fmt.Sprintf("%v %d..%d", *c.Session, c.FirstSeq, c.LastSeq)
			lowest = fmt.Sprint(c.LowestSeq)
		}
		allowed := "now"
		if !c.Allowed {
			allowed = "never"
		} else if c.AgainSeconds > 0 {
			allowed = "in " + term.Seconds(c.AgainSeconds).String()
		}
		t.Row(c.Addr, c.Server, term.Comma(c.Requests), term.Comma(c.Answered), term.Comma(c.Bytes),
			last, lowest, term.Brief(max(0, now.Sub(c.Last))), allowed, countsText(c.Refused))
	}
	t.Flush()
}

func printReaders(w io.Writer, r *retransmit.StreamReport, now time.Time) {
	switch {
	case r == nil:
		term.Fprintf(w, "\nThe node serves no recovery streams.\n")
		return
	case len(r.List) == 0:
		term.Fprintf(w, "\nNo reader of a recovery stream is connected.\n")
		return
	}
	t := term.NewTable(w, "READER\tUSER\tSESSION\tSTATE\tPOSITION\tBEHIND\tQUEUED\tCONNECTED")
	defer t.Flush()
	for _, x := range r.List {
		state := string(x.State)
		if x.Place > 0 { // The reader waits for the disk, at this place in the queue.
			state += fmt.Sprintf(" (%d)", x.Place)
		}
		t.Row(x.Addr, cmp.Or(x.User, "-"), x.Session, state, x.Next, x.Lag, term.Bytes(uint64(max(x.Queued, 0))), now.Sub(x.Since).Round(time.Second))
	}
}

// countsText lists the counts above 0, the highest first.
func countsText[K ~string, N int | uint64](counts map[K]N) string {
	names := slices.Sorted(maps.Keys(counts))
	slices.SortStableFunc(names, func(a, b K) int { return cmp.Compare(counts[b], counts[a]) })
	var parts []string
	for _, name := range names {
		if counts[name] > 0 {
			parts = append(parts, string(name)+" "+term.Comma(counts[name]))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "-")
}

// takeName returns SESSION or SESSION@TAKE. If the sender uses a session name again, the take numbers its recordings.
func takeName(session string, take int) string {
	if take > 1 {
		return fmt.Sprintf("%s@%d", session, take)
	}
	return session
}

// backlogText says what a bucket still lacks, and why.
func backlogText(b *bucket.Backlog, zone term.Zone) string {
	text := b.Bucket + ": backlog of " + term.Count(b.Segments, "segment")
	if b.Segments > 0 {
		text += fmt.Sprintf(", %s, the oldest sealed at %s (%v)", term.Bytes(b.Bytes), zone.Time(b.Oldest), zone)
	}
	if b.Error != "" {
		text += fmt.Sprintf("; FAILING since %s: %s", zone.Time(b.Since), b.Error)
	}
	return text
}

// firstText returns the share of compared packets that arrived on this line first.
func firstText(l capture.LineStatus) string {
	if l.Compared == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*float64(l.First)/float64(l.Compared))
}

// lossText returns the number and the share of messages that a line has lost.
func lossText(l capture.LineStatus) string {
	if l.Lost > 0 {
		return fmt.Sprintf("%s (%.3g%%)", term.Comma(l.Lost), 100*l.TotalLoss())
	}
	return term.Comma(l.Lost)
}
