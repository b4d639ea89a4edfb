package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store/bucket"
)

type statusCommand struct {
	*env
	Watch   bool `name:"watch" help:"Refresh every second until Ctrl-C."`
	Clients bool `name:"clients" help:"List the clients of the request server instead of the channels."`
	Readers bool `name:"readers" help:"Also list the readers of recovery streams."`
	All     bool `name:"all" help:"Show the tables of all channels, also with the pruned and the older recordings."`

	channel string
}

func newStatusCommand(e *env) command {
	c := &statusCommand{env: e}
	return command{
		use:   "status [ADDR] [CHANNEL]",
		short: "Show the state of a running capture, retransmit or replay.",
		long: `ADDR is the --http address of the node, or its https:// URL.
Problems come first. The tables follow for a CHANNEL, or if the node has at most three.
The exit code is 1 if a problem is more than a notice, or if the node does not answer.
GAPS are still requested, and HOLES have the LOST messages. SYNC DELAY is the longest wait for the disk or a gap.
A line MISSED messages that another line or a repair may have supplied. FASTEST is the share of packets that
it delivered first, and LAG the delay of the others. REORDER DEPTH is how many messages a late packet was behind.`,
		example: "moldtape status 127.0.0.1:8080\nmoldtape status --config node.yaml itch --watch",
		groups:  []string{"What to show: watch clients readers all", "How to connect: http-login http-ca"},
		flags:   c,
		run:     c.run,
	}
}

func (c *statusCommand) run(ctx context.Context, args []string) error {
	if last := len(args) - 1; last >= 0 && !strings.Contains(args[last], ":") {
		c.channel, args = args[last], args[:last]
	}
	client, err := newStatusClient(c.cfg, strings.Join(args, " "), c.All)
	if err != nil {
		return err
	}
	if c.channel != "" {
		client.url.RawQuery += "&channel=" + url.QueryEscape(c.channel)
	}
	if c.Watch {
		return c.watch(ctx, client)
	}
	d, text, err := c.fetch(ctx, client)
	if err != nil {
		return err
	}
	io.WriteString(c.stdout, text)
	return checkStatus(d)
}

// fetch also returns the text to print: tables, or the node's own JSON.
func (c *statusCommand) fetch(ctx context.Context, client *statusClient) (httpd.Document, string, error) {
	d, answer, err := client.fetch(ctx)
	switch {
	case err != nil:
		return d, "", err
	case c.json:
		var line strings.Builder
		err := writeJSON(&line, json.RawMessage(answer))
		return d, line.String(), err
	case d.Role != httpd.RoleCapture && d.Role != httpd.RoleRetransmit:
		text, err := formatReplay(answer, c.zone)
		return d, text, err
	}
	return d, statusTables{Zone: c.zone, Clients: c.Clients, Readers: c.Readers, Named: c.channel != "", All: c.All}.format(d), nil
}

// watch continues after errors, so that it shows a node through a restart.
func (c *statusCommand) watch(ctx context.Context, client *statusClient) error {
	for c.stdout.failure() == nil {
		_, text, err := c.fetch(ctx, client)
		if ctx.Err() != nil {
			break
		}
		heading := fmt.Sprintf("%s at %s (%v)\n", client.addr(), c.zone.Time(new(time.Now())), c.zone)
		if err != nil {
			text = term.Plain(err.Error()) + "\n"
		}
		switch columns, rows, terminal := term.Size(c.stdout.w); {
		case c.json && err != nil:
			c.log.Warn("the status is not available", "err", err)
		case c.json:
			io.WriteString(c.stdout, text)
		case terminal:
			term.Redraw(c.stdout, heading+text, columns, rows)
		default:
			io.WriteString(c.stdout, heading+text+"\n")
		}
		_ = mcast.Sleep(ctx, time.Second) // The loop checks ctx.
	}
	return nil
}

const (
	maxDocument = 64 << 20
	maxDetailed = 3 // channels whose tables are shown by default
)

// A statusClient fetches the status of one node. It uses no proxy and follows no redirect.
type statusClient struct {
	url    *url.URL
	header http.Header
	http   http.Client
}

// newStatusClient returns a client for a HOST:PORT or a URL. Without one, it takes the key http.
// With all, the status lists all recordings. The error is of type config.Faults.
func newStatusClient(cfg *config.Config, addr string, all bool) (*statusClient, error) {
	u, err := nodeURL(cfg, cmp.Or(addr, string(cfg.HTTP)))
	if err != nil {
		return nil, config.Faults{{Text: err.Error()}}
	}
	u.Path = "/status"
	if all {
		u.RawQuery = "all"
	}
	header, trust, err := cfg.HTTPClient(u)
	if err != nil {
		return nil, err
	}
	return &statusClient{u, header, http.Client{
		Timeout:       10 * time.Second,
		Transport:     &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// nodeURL does not repeat addr in an error, because it may have a password.
func nodeURL(cfg *config.Config, addr string) (*url.URL, error) {
	switch {
	case addr == "":
		return nil, errors.New("the address is missing; want HOST:PORT, such as 127.0.0.1:8080, or a --config file with the key http")
	case strings.Contains(addr, "://"):
	case cfg.HTTPCA != "" || httpd.DemandsTLS(cfg.HTTPConfig):
		addr = "https://" + addr
	default:
		addr = "http://" + addr
	}
	wrong := errors.New("the address is wrong; want HOST:PORT, http://HOST:PORT or https://HOST[:PORT]")
	u, err := url.Parse(strings.TrimSuffix(addr, "/"))
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Path+u.RawQuery+u.Fragment != "" {
		return nil, wrong
	}
	host, port := u.Hostname(), u.Port()
	if host == "" || net.ParseIP(host).IsUnspecified() && u.Scheme == "https" { // No certificate names 0.0.0.0.
		host = "localhost"
	}
	if u.Scheme == "https" {
		port = cmp.Or(port, "443")
	}
	u.Host = net.JoinHostPort(host, port)
	if _, ok := config.ParsePeer(u.Host); !ok {
		return nil, wrong
	}
	return u, nil
}

// addr returns the HOST:PORT of the node.
func (c *statusClient) addr() string { return c.url.Host }

// fetch returns the status and its JSON text. Of a replay, only the text is complete.
func (c *statusClient) fetch(ctx context.Context) (d httpd.Document, text []byte, err error) {
	addr := c.addr()
	request := &http.Request{Method: http.MethodGet, URL: c.url, Header: c.header}
	response, err := c.http.Do(request.WithContext(ctx))
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return d, nil, fmt.Errorf("%s is not trusted: %w; use a name of its certificate, and name its CA with --http-ca", addr, untrusted.Err)
	} else if err != nil {
		// The outer error only repeats the URL.
		return d, nil, fmt.Errorf("%s does not answer: %w; check that the node runs, that it has the key http, and in its log that this port has opened", addr, errors.Unwrap(err))
	}
	defer response.Body.Close()
	text, err = io.ReadAll(io.LimitReader(response.Body, maxDocument))
	switch {
	case response.StatusCode == http.StatusBadRequest && c.url.Scheme == "http":
		err = fmt.Errorf("%s answers with HTTP status 400; if it uses TLS, write https://%[1]s", addr)
	case err != nil:
		err = fmt.Errorf("the answer of %s is incomplete: %w", addr, err)
	case response.StatusCode == http.StatusUnauthorized:
		err = fmt.Errorf("%s refuses the request: the password is missing or wrong; name a file with USER:PASSWORD in --http-login", addr)
	case response.StatusCode != http.StatusOK:
		err = fmt.Errorf("%s answers with HTTP status %d: %.200s", addr, response.StatusCode, strings.TrimSpace(string(text)))
	case json.Unmarshal(text, &d) != nil || d.State == "":
		err = fmt.Errorf("%s is not a moldtape node: its answer is not a status", addr)
	case d.Health == nil:
		judgeOlder(&d)
	}
	return d, text, err
}

// judgeOlder judges a node of version 1.1, which only sends its reasons.
func judgeOlder(d *httpd.Document) {
	for i := range d.Captured {
		c := &d.Captured[i]
		for _, r := range c.Reasons {
			c.Problems = append(c.Problems, health.Problem{Kind: health.Kind(r.Reason), Channel: c.Channel, Line: r.Line, Since: r.Since, Text: r.Text})
		}
	}
	d.Judge()
}

// checkStatus returns an error that names the most urgent problem, if one needs attention.
func checkStatus(d httpd.Document) error {
	if d.Health.Severity.NeedsAttention() {
		return errors.New("the node is degraded: " + term.Plain(d.Health.Headline))
	}
	return nil
}

// statusTables selects what format shows.
type statusTables struct {
	Zone    term.Zone
	Clients bool // the clients of the request server, instead of the channels
	Readers bool // each reader of a recovery stream
	All     bool // also the closed recordings of a capture
	Named   bool // the status is that of one channel

	tiles map[string]health.Tile
}

// format returns the tables. They contain no control characters except line ends.
func (o statusTables) format(d httpd.Document) string {
	w := new(strings.Builder)
	o.tiles = map[string]health.Tile{}
	words := map[string]int{}
	for _, tile := range d.Health.Channels {
		o.tiles[tile.Channel] = tile
		words[tile.Word]++
	}
	o.printProblems(w, d.Health.Problems)
	if d.Upload != nil {
		term.Fprintf(w, "upload to %s\n\n", backlogText(d.Upload, o.Zone))
	}
	switch {
	case o.Clients:
		printClients(w, d.Requests, d.Time)
	case d.Relay != "":
		term.Fprintf(w, "relay of %s\n", d.Relay)
	case len(o.tiles) > maxDetailed && !o.All && !o.Named:
		term.Fprintf(w, "%s: %s\n", term.Count(len(o.tiles), "channel"), countsText(words))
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
	if l := d.Live; l != nil && (l.Logins+l.Refused > 0 || d.Relay != "") {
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

// printSessions lists the current recordings of each channel and the flawed ones, or else its last one.
func (o statusTables) printSessions(w io.Writer, channels []capture.Status) {
	t := term.NewTable(w, "CHANNEL\tSTATE\tRECORDING\tSEQUENCES\tGAPS\tHOLES\tLOST\tSYNC DELAY\tMSGS/S\tVERDICT")
	defer t.Flush()
	for _, c := range channels {
		name, state := c.Channel, o.tiles[c.Channel].Word
		rate := term.Comma(int64(c.Rate.Messages + 0.5))
		lost := term.Comma(o.tiles[c.Channel].Lost)
		shown := slices.DeleteFunc(slices.Clone(c.Sessions), func(s capture.SessionStatus) bool {
			return s.Timing == nil && s.Verdict.Sound() && !o.All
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
}

func printLineStates(w io.Writer, channels []capture.Status) {
	t := term.NewTable(w, "\nCHANNEL\tLINE\tADDRESS\tSTATE\tPACKETS\tMESSAGES\tMISSED\tFASTEST\tLAG 50%\t99%\tMAX\tREORDER DEPTH\tSENDERS")
	defer t.Flush()
	for _, c := range channels {
		for _, l := range c.Lines {
			skew := [3]any{"-", "-", "-"}
			if l.Skew.Count > 0 {
				skew = [3]any{term.Seconds(l.Skew.P50), term.Seconds(l.Skew.P99), term.Seconds(l.Skew.Max)}
			}
			t.Row(c.Channel, l.Line, l.Addr, l.State, term.Comma(l.Packets), term.Comma(l.Messages), lossText(l), firstText(l), skew[0], skew[1], skew[2], l.Disorder.Max, sendersOf(c, l.Line))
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

// printProblems needs a few lines for each cause, however many channels it has.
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
		if x.Place > 0 {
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

// takeName returns SESSION or SESSION@TAKE.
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
