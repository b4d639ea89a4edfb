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
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

type statusCommand struct {
	*env
	Watch   bool `name:"watch" help:"Refresh every second until Ctrl-C. Channels with problems come first."`
	Clients bool `name:"clients" help:"List the clients of the request server instead of the channels."`
	Readers bool `name:"readers" help:"Also list the readers of recovery streams."`
	All     bool `name:"all" help:"Also list the pruned and the older recordings."`
}

func newStatusCommand(e *env) command {
	c := &statusCommand{env: e}
	return command{
		use:   "status [ADDR]",
		short: "Show the state of a running capture, retransmit or replay.",
		long: `ADDR is the --http address of the node, or its https:// URL.
The exit code is 1 if the node is degraded, lacks messages, or does not answer.
GAPS are still requested, and HOLES have the LOST messages. SYNC DELAY is the longest wait for the disk or a gap.
A line MISSED messages that another line or a repair may have supplied. FASTEST is the share of packets that
it delivered first, and LAG the delay of the others. REORDER DEPTH is how many messages a late packet was behind.`,
		example: "moldtape status 127.0.0.1:8080\nmoldtape status --config node.yaml --watch",
		groups:  []string{"What to show: watch clients readers all", "How to connect: http-login http-ca"},
		flags:   c,
		run:     c.run,
	}
}

func (c *statusCommand) run(ctx context.Context, args []string) error {
	client, err := newStatusClient(c.cfg, strings.Join(args, ""), c.All)
	if err != nil {
		return err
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
		if ctx.Err() != nil {
			return d, "", ctx.Err()
		}
		return d, "", err
	case c.json:
		var line strings.Builder
		err := writeJSON(&line, json.RawMessage(answer))
		return d, line.String(), err
	case d.Role != httpd.RoleCapture && d.Role != httpd.RoleRetransmit:
		text, err := formatReplay(answer, c.zone)
		return d, text, err
	}
	return d, statusTables{Zone: c.zone, Clients: c.Clients, Readers: c.Readers, Watch: c.Watch, All: c.All}.format(d), nil
}

// watch continues after errors, so that it shows a node through a restart.
func (c *statusCommand) watch(ctx context.Context, client *statusClient) error {
	for tick := time.Tick(time.Second); c.stdout.failure() == nil; {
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
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
	return nil
}

const (
	maxDocument = 64 << 20
	gapPatience = time.Second // A younger gap is normal on a lossy line.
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
		return d, nil, fmt.Errorf("%s does not answer: %w; check that the node runs, and that it has --http", addr, errors.Unwrap(err))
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
	}
	return d, text, err
}

// checkStatus returns an error that names the first degraded channels, if there are any.
func checkStatus(d httpd.Document) error {
	if problems := problemsOf(d); len(problems) > 0 {
		return errors.New("the node is degraded: " + term.Plain(term.Some(problems)))
	}
	return nil
}

func problemsOf(d httpd.Document) (problems []string) {
	if d.Error != "" {
		problems = append(problems, d.Error)
	}
	add := func(channel string, reasons []string) {
		if len(reasons) > 0 {
			problems = append(problems, channel+" ("+strings.Join(reasons, ", ")+")")
		}
	}
	for _, c := range d.Captured {
		add(c.Channel, reasonsOf(c, d.Time))
	}
	for _, c := range d.Served {
		var damaged []string
		for _, s := range c.Sessions {
			if s.Fault != "" || isFlawed(s.Verdict) {
				damaged = append(damaged, takeName(s.Session, s.Take))
			}
		}
		add(c.Channel, damaged)
	}
	if d.Omitted.Flawed > 0 {
		problems = append(problems, term.Count(d.Omitted.Flawed, "older recording"))
	}
	return problems
}

func reasonsOf(c capture.Status, now time.Time) (reasons []string) {
	switch c.State {
	case capture.StateOK, capture.StateDegraded, capture.StateEnded, capture.StateStopped:
	case capture.StateFailed:
		reasons = append(reasons, "failed: "+c.Error)
	default: // A state of a later version must not count as healthy.
		reasons = append(reasons, fmt.Sprintf("unknown state %q", c.State))
	}
	for _, r := range c.Reasons {
		if r.Reason != capture.ReasonGap || now.Sub(r.Since) >= gapPatience {
			reasons = append(reasons, r.Reason)
		}
	}
	if lost := lostIn(c); lost > 0 {
		reasons = append(reasons, term.Count(lost, "message")+" lost")
	}
	for _, s := range c.Sessions {
		if isFlawed(s.Verdict) && s.Lost == 0 {
			reasons = append(reasons, fmt.Sprintf("%s is %s", takeName(s.Session.String(), s.Take), s.Verdict))
		}
	}
	return reasons
}

// lostIn counts the messages that the sessions of c still lack. Unlike the counter
// of lost messages, it falls after a repair.
func lostIn(c capture.Status) (lost uint64) {
	for _, s := range c.Sessions {
		lost += s.Lost
	}
	return lost
}

// statusTables selects what format shows.
type statusTables struct {
	Zone    term.Zone
	Clients bool // the clients of the request server, instead of the channels
	Readers bool // each reader of a recovery stream
	All     bool // also the closed recordings of a capture
	Watch   bool // a summary and the channels with problems first, because a screen may not hold more
}

// format returns the tables. They contain no control characters except line ends.
func (o statusTables) format(d httpd.Document) string {
	w := new(strings.Builder)
	if o.Watch {
		printNodeSummary(w, d)
		d.Captured = problemsFirst(d)
	}
	if d.Upload != nil {
		term.Fprintf(w, "upload to %s\n\n", backlogText(d.Upload, o.Zone))
	}
	switch {
	case o.Clients:
		printClients(w, d.Requests, d.Time)
	case d.Relay != "":
		term.Fprintf(w, "relay of %s\n", d.Relay)
	case d.Role == httpd.RoleRetransmit:
		o.printServed(w, d)
	default:
		o.printSessions(w, d.Captured)
		printLineStates(w, d.Captured)
		printVenues(w, d.Captured)
		for _, c := range d.Captured {
			o.printProblems(w, c)
		}
	}
	if n := d.Omitted; n.Pruned+n.Older > 0 && !o.Clients {
		term.Fprintf(w, "\n--all also lists %s pruned and %s.\n", term.Comma(n.Pruned), term.Count(n.Older, "older recording"))
	}
	if state := d.Clock.State; state == store.Unsynchronized || state == store.ClockUnknown {
		term.Fprintf(w, "\nThe state of the host's clock is %s, so the stored times may be wrong.\n", state)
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
	if len(s.Impaired) > 0 {
		t = term.NewTable(w, "\nRECORDING\tLINE\tPACKETS\tDROPPED\tDUPLICATED\tREORDERED\tDELAYED\tIMPAIRMENT")
		for _, l := range s.Impaired {
			t.Row(l.Session, l.Line, term.Comma(l.Packets), term.Comma(l.Lost),
				term.Comma(l.Duplicated), term.Comma(l.Reordered), term.Comma(l.Delayed), l.Impairment)
		}
		t.Flush()
	}
	return w.String(), nil
}

func printNodeSummary(w io.Writer, d httpd.Document) {
	term.Fprintf(w, "%s, started %v ago", d.Role, d.Time.Sub(d.Started).Round(time.Second))
	if d.Role == httpd.RoleCapture {
		var lost uint64
		for _, c := range d.Captured {
			lost += c.MessagesLost
		}
		term.Fprintf(w, ", %s lost since then", term.Count(lost, "message"))
	}
	if problems := problemsOf(d); len(problems) > 0 {
		term.Fprintf(w, "\nDEGRADED: %s", term.Some(problems))
	}
	term.Fprintf(w, "\n\n")
}

// problemsFirst returns the channels with losses, then the degraded ones, then the others.
func problemsFirst(d httpd.Document) []capture.Status {
	rank := func(c capture.Status) int {
		switch {
		case lostIn(c) > 0:
			return 0
		case len(reasonsOf(c, d.Time)) > 0:
			return 1
		}
		return 2
	}
	return slices.SortedStableFunc(slices.Values(d.Captured), func(a, b capture.Status) int { return rank(a) - rank(b) })
}

// printSessions lists the current recordings of each channel and the flawed ones, or else its last one.
func (o statusTables) printSessions(w io.Writer, channels []capture.Status) {
	t := term.NewTable(w, "CHANNEL\tSTATE\tRECORDING\tSEQUENCES\tGAPS\tHOLES\tLOST\tSYNC DELAY\tMSGS/S\tVERDICT")
	defer t.Flush()
	for _, c := range channels {
		name, state := c.Channel, capturedState(c)
		rate := term.Comma(int64(c.Rate.Messages + 0.5))
		lost := term.Comma(lostIn(c))
		shown := slices.DeleteFunc(slices.Clone(c.Sessions), func(s capture.SessionStatus) bool {
			return s.Timing == nil && !isFlawed(s.Verdict) && !o.All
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

// capturedState is never "ok" beside a loss. The node's own state says only whether the channel works now.
func capturedState(c capture.Status) string {
	state := c.State
	for _, s := range c.Sessions {
		if s.Lost > 0 {
			state = withVerdict(state, store.Incomplete)
		}
		state = withVerdict(state, s.Verdict)
	}
	return state
}

func servedState(c retransmit.ServedChannel) string {
	state := c.State
	for _, s := range c.Sessions {
		state = withVerdict(state, s.Verdict)
	}
	return state
}

// withVerdict replaces the state of a channel by the verdict of a recording, if that is worse.
func withVerdict(state string, v store.Verdict) string {
	isMild := state == capture.StateOK || state == string(store.Unverified)
	if isMild && isFlawed(v) {
		return string(v)
	}
	return state
}

func isFlawed(v store.Verdict) bool { return v != "" && !v.Sound() }

func printLineStates(w io.Writer, channels []capture.Status) {
	t := term.NewTable(w, "\nCHANNEL\tLINE\tADDRESS\tSTATE\tPACKETS\tMESSAGES\tMISSED\tFASTEST\tLAG 50%\t99%\tMAX\tREORDER DEPTH\tSENDERS")
	defer t.Flush()
	for _, c := range channels {
		for _, l := range c.Lines {
			skew := [3]any{"-", "-", "-"}
			if l.Skew.Count > 0 {
				skew = [3]any{term.Seconds(l.Skew.P50), term.Seconds(l.Skew.P99), term.Seconds(l.Skew.Max)}
			}
			state := l.State
			if l.Lossy && state == capture.LineLive {
				state = "lossy"
			}
			t.Row(c.Channel, l.Line, l.Addr, state, term.Comma(l.Packets), term.Comma(l.Messages), lossText(l), firstText(l), skew[0], skew[1], skew[2], l.Disorder.Max, sendersOf(c, l.Line))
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

func (o statusTables) printProblems(w io.Writer, c capture.Status) {
	if len(c.Reasons) > 0 || len(c.Recovering) > 0 || c.Error != "" {
		term.Fprintln(w)
	}
	for _, r := range c.Reasons {
		if r.Reason == capture.ReasonStorage && c.Storage.Advice != "" {
			r.Text += "; " + c.Storage.Advice
		}
		term.Fprintf(w, "%s: %s since %s (%v): %s\n", c.Channel, r.Reason, o.Zone.Time(&r.Since), o.Zone, r.Text)
		if r.Reason != capture.ReasonGap || c.Open == nil {
			continue
		}
		for _, g := range c.Open.Ranges {
			term.Fprintf(w, "  %s %d..%d, %s\n", takeName(g.Session.String(), g.Take), g.FirstSeq, g.LastSeq, term.Count(g.Tries, "attempt"))
		}
		if n := c.Open.Gaps - len(c.Open.Ranges); n > 0 {
			term.Fprintf(w, "  … and %d more\n", n)
		}
	}
	if c.Error != "" {
		term.Fprintf(w, "%s: failed: %s\n", c.Channel, c.Error)
	}
	for _, r := range c.Recovering {
		term.Fprintf(w, "%s: fetching %s %d..%d from %s, %s so far\n", c.Channel, r.Session, r.FirstSeq, r.LastSeq, r.Peer, term.Count(r.Messages, "message"))
	}
}

func (o statusTables) printServed(w io.Writer, d httpd.Document) {
	var faults strings.Builder
	t := term.NewTable(w, "CHANNEL\tSTATE\tRECORDING\tRECORDING STATE\tSEQUENCES\tMESSAGES\tHOLES", o.Zone.Title("TO"), "VERDICT")
	for _, c := range d.Served {
		name, state := c.Channel, servedState(c)
		for _, s := range c.Sessions {
			if s.Fault != "" {
				term.Fprintf(&faults, "%s/%s: %s\n", c.Channel, takeName(s.Session, s.Take), s.Fault)
			}
			t.Row(name, state, takeName(s.Session, s.Take), s.State, storedSpan(s.FirstSeq, s.HeadSeq), term.Comma(s.Messages), s.Holes-s.OpenGaps, o.Zone.Time(s.LastTime), s.Verdict)
			name, state = "", ""
		}
	}
	t.Flush()
	if text := strings.TrimSpace(faults.String() + term.Plain(d.Error)); text != "" {
		io.WriteString(w, "\n"+text+"\n")
	}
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
	if r.Forgotten > 0 {
		term.Fprintf(w, "\nThe counters of %s with few requests were dropped.\n", term.Count(r.Forgotten, "client"))
	}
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
