package e2e

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/moldtape/moldtape/capture/health"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// awaitMissing waits until a node reports n missing messages in its archive.
func awaitMissing(t *testing.T, addr string, n int) {
	t.Helper()
	want := fmt.Sprintf("moldtape_missing_messages{channel=\"default\"} %d\n", n)
	envtest.Eventually(t, want, func() bool { return strings.Contains(Scrape(t, addr), want) })
}

// awaitLatency sends packets of CME with a send time, until the node reports their latency.
func awaitLatency(t *testing.T, ready map[string]any) {
	t.Helper()
	const emptyBookRefresh = "\x0a\x00\x00\x00\x20\x00\x01\x00\x08\x00" // size, block length, template, schema, version
	line := DialLines(t, ready)[0]
	seq := uint32(0)
	envtest.Eventually(t, "the latency is measured", func() bool {
		seq++
		header := binary.LittleEndian.AppendUint32(nil, seq)
		header = binary.LittleEndian.AppendUint64(header, uint64(time.Now().UnixNano()))
		_, _ = line.Write(append(header, emptyBookRefresh...))
		return strings.Contains(Scrape(t, ready["http"].(string)), "moldtape_line_latency_seconds{")
	})
}

// captureWithHole starts a capture that has the messages 1..100 without 41..50.
func captureWithHole(t *testing.T, dir string) (p *Process, ready map[string]any) {
	t.Helper()
	p = Start(t, dir, "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0", "--gap-timeout", "1ms")
	ready = p.Event("ready")
	line := DialLines(t, ready)[0]
	for q := moldcast.Seq(1); q <= 100; q++ {
		if q <= 40 || q > 50 {
			_, _ = line.Write(Packet(q, q+1))
		}
	}
	awaitMissing(t, ready["http"].(string), 10)
	return p, ready
}

func TestMetricsShowAHoleAfterARestartUntilItIsRepaired(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const lastLoss = `moldtape_last_loss_timestamp_seconds{channel="default"}`
	dir := t.TempDir()
	p, ready := captureWithHole(t, dir)
	addr := ready["http"].(string)
	envtest.Eventually(t, "the time of the loss", func() bool { return Metric(t, addr, lastLoss) > Metric(t, addr, "moldtape_start_time_seconds") })
	Run(t, dir, 1, "status", addr)
	p.Signal(syscall.SIGTERM)
	p.Exit(0)

	// The next process requests the hole again, but that is no new loss.
	p = Start(t, dir, "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--gap-timeout", "1ms")
	ready = p.Event("ready")
	_, _ = DialLines(t, ready)[0].Write(Packet(100, 101))
	WaitStatus(t, ready["http"].(string), func(s map[string]any) bool {
		if s["last_loss"] != nil || Number(t, s, "messages_lost") > 0 {
			t.Fatalf("an old hole counts as a loss: %v", s)
		}
		return Number(t, s, "packets") > 0 && s["open"] == nil
	})
	p.Signal(syscall.SIGTERM)
	p.Exit(0)

	addr = Start(t, dir, "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0").Event("ready")["http"].(string)
	awaitMissing(t, addr, 10)
	if at := Metric(t, addr, lastLoss); at != 0 {
		t.Errorf("the new process reports a loss at %v", at)
	}
	Run(t, dir, 1, "status", addr)
	src := NewSource(t, 100, 0)
	src.Published(101)
	Run(t, dir, 0, "repair", "E2E", "--from", src.Addr())
	awaitMissing(t, addr, 0)
}

// A query is an expression of an alert or a panel, with the text that shows its labels.
type query struct{ name, expr, text string }

// monitoringQueries returns the queries of the alert rules and the dashboard.
func monitoringQueries(t *testing.T) (all []query) {
	t.Helper()
	var alerts struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations struct{ Summary, Action string }
			}
		}
	}
	var dashboard struct {
		Templating struct {
			List []struct{ Name, Query string }
		}
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	decode := func(name string, unmarshal func([]byte, any) error, v any) {
		b, err := os.ReadFile(filepath.Join("..", "moldtape", "package", name))
		if err == nil {
			err = unmarshal(b, v)
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	decode("alerts.yaml", yaml.Unmarshal, &alerts)
	decode("dashboard.json", json.Unmarshal, &dashboard)
	for _, r := range alerts.Groups[0].Rules {
		if r.Annotations.Summary == "" || r.Annotations.Action == "" {
			t.Errorf("%s needs a summary and an action", r.Alert)
		}
		all = append(all, query{r.Alert, r.Expr, r.Annotations.Summary})
	}
	for _, v := range dashboard.Templating.List {
		if m := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(v.Query); m != nil {
			all = append(all, query{v.Name, m[1], "{{" + m[2] + "}}"})
		}
	}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			all = append(all, query{p.Title, target.Expr, target.LegendFormat})
		}
	}
	return all
}

var (
	selectorPattern = regexp.MustCompile(`(moldtape_\w+)(\{[^}]*\})?`)
	matcherPattern  = regexp.MustCompile(`(\w+)(=~|!~|!=|=)"([^"]*)"`)
	labelUsePattern = regexp.MustCompile(`(?:by|without|on|ignoring) \(([\w, ]+)\)|\$labels\.(\w+)|\{\{(\w+)\}\}`)
)

// checkQuery reports the metrics, labels and label values of q that are not in metrics.
func checkQuery(t *testing.T, q query, metrics string) {
	t.Helper()
	const added = `{instance="",job=""}` // Prometheus adds these labels.
	hasLabel := func(series, prefix string) bool {
		return strings.Contains(series, "{"+prefix) || strings.Contains(series, ","+prefix)
	}
	used := added
	for _, selector := range selectorPattern.FindAllStringSubmatch(q.expr, -1) {
		series := strings.Join(regexp.MustCompile(`(?m)^`+selector[1]+`[{ ].*`).FindAllString(metrics, -1), "\n")
		if used += series; series == "" {
			t.Errorf("%s: /metrics has no %s", q.name, selector[1])
		}
		for _, m := range matcherPattern.FindAllStringSubmatch(selector[2], -1) {
			if !hasLabel(added+series, m[1]+"=") || m[2] == "=" && !hasLabel(series, m[0]) {
				t.Errorf("%s: %s has no label %s", q.name, selector[1], m[0])
			}
		}
	}
	for _, m := range labelUsePattern.FindAllStringSubmatch(q.expr+q.text, -1) {
		for label := range strings.SplitSeq(m[1]+m[2]+m[3], ", ") {
			if !hasLabel(used, label+"=") {
				t.Errorf("%s: none of its metrics has the label %s", q.name, label)
			}
		}
	}
}

func TestAlertsAndDashboardUseTheMetricsOfARealNode(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	_, capture := captureWithHole(t, dir)
	server := Start(t, dir, "retransmit", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0").Event("ready")
	uploader := Prepare(t, t.TempDir(), "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--set", "bucket=s3://tape/down",
		"--set", "evidence_key=key", "--set", "evidence_tsa=http://127.0.0.1:1")
	uploader.Cmd.Env = []string{"AWS_ENDPOINT_URL=http://127.0.0.1:1", "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret"}
	signer := uploader.Start(false).Event("ready")
	if err := os.WriteFile(filepath.Join(dir, "login"), []byte("user:secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	withQuota := Start(t, dir, "capture", "--archive", "cme", "--feed", "cme-mdp3", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0",
		"--request-server", "127.0.0.1:1,login=login,channel=1", "--set", "hours=Mon-Fri 09:30-16:00 UTC").Event("ready")
	awaitLatency(t, withQuota)
	var nodes []string
	for _, ready := range []map[string]any{capture, server, signer, withQuota} {
		addr := ready["http"].(string)
		envtest.Eventually(t, "the disk is measured", func() bool { return strings.Contains(Scrape(t, addr), "moldtape_disk_") })
		nodes = append(nodes, Scrape(t, addr))
	}
	envtest.Eventually(t, "the node with a key reports that it has no statement", func() bool {
		nodes[2] = Scrape(t, signer["http"].(string))
		return strings.Contains(nodes[2], "moldtape_evidence_signed_timestamp_seconds 0\n")
	})
	if strings.Contains(nodes[0], "moldtape_evidence_") {
		t.Error("a node without a key and without statements has their metrics")
	}
	var kinds string // A node has only the series of its present problems.
	for _, class := range health.Classes {
		series := regexp.MustCompile(`moldtape_(problem|cause)\{.*"messages_lost".*\n`).FindAllString(nodes[0], -1)
		kinds += strings.ReplaceAll(strings.Join(series, ""), "messages_lost", string(class.Kind))
	}
	rules := "groups:\n- name: all\n  rules:\n"
	for i, q := range monitoringQueries(t) {
		checkQuery(t, q, strings.Join(nodes, "")+kinds)
		rules += fmt.Sprintf("  - {record: query%d, expr: %q}\n", i, strings.ReplaceAll(q.expr, "$__rate_interval", "1m"))
	}

	// .ci/run sets the variable.
	if promtool := os.Getenv("MOLDTAPE_PROMTOOL"); promtool != "" {
		check := func(stdin string, args ...string) {
			cmd := exec.Command(promtool, append([]string{"check"}, args...)...)
			cmd.Stdin = strings.NewReader(stdin)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("promtool check %s: %v\n%s", args[0], err, out)
			}
		}
		check(rules, "rules", "/dev/stdin")
		for _, metrics := range nodes {
			check(metrics, "metrics")
		}
	}
}

func TestEachProblemHasAnAlert(t *testing.T) {
	// A gap ends as a repair or a loss. A counter has the inexact times. Only the daily report has the last two.
	others := []health.Kind{health.Gap, health.Timestamps, health.DayDead, health.DayLossy}
	queries := monitoringQueries(t)
	for _, class := range health.Classes {
		pattern := regexp.MustCompile(`["|]` + string(class.Kind) + `["|]`)
		isItsAlert := func(q query) bool { return strings.HasPrefix(q.name, "Moldtape") && pattern.MatchString(q.expr) }
		if !slices.Contains(others, class.Kind) && !slices.ContainsFunc(queries, isItsAlert) {
			t.Errorf("%s has no alert", class.Kind)
		}
	}
}
