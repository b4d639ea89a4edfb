package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// load reads a file with the given content. Each of sets is KEY=VALUE.
func load(t testing.TB, command, content string, sets ...string) (*Config, error) {
	name := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
	var overrides []Override
	for _, s := range sets {
		key, value, _ := strings.Cut(s, "=")
		overrides = append(overrides, Override{key, value, "--set " + key})
	}
	return Load(command, name, overrides)
}

// The scripts have the commands "check", which lists the faults of a file, and
// "show", which lists the settings that differ from the defaults. The arguments
// are those of --set, and command=NAME if it is not capture.
func TestFilesAndOverridesAreCheckedAndMerged(t *testing.T) {
	datadriven.Walk(t, "testdata/files", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			command, sets := "capture", []string{}
			for _, arg := range d.CmdArgs {
				if arg.Key == "command" {
					command = arg.Vals[0]
				} else {
					sets = append(sets, arg.Key+"="+arg.Vals[0])
				}
			}
			c, err := load(t, command, d.Input, sets...)
			var b strings.Builder
			if faults, ok := errors.AsType[Faults](err); ok {
				for _, f := range faults {
					fmt.Fprintln(&b, strings.Replace(f.String(), f.File, filepath.Base("/"+f.File), min(len(f.File), 1)))
				}
				return b.String()
			}
			for _, w := range c.Warnings {
				fmt.Fprintf(&b, "warning in line %d: %s\n", w.Line, w.Text)
			}
			if d.Cmd == "check" {
				return b.String() + "ok\n"
			}
			listChanges(&b, "", New().Keys(), c.Keys())
			for i := range c.Channels {
				listChanges(&b, channelPath(i, ""), New().Defaults.Keys(), c.Channels[i].Keys())
			}
			return b.String()
		})
	})
}

func TestChannelsAreLimitedAndTooManyRecordingsGiveAWarning(t *testing.T) {
	for _, test := range []struct {
		channels  int
		set, want string
	}{
		{512, "feed=moldudp64", "[]"},
		{513, "feed=moldudp64", "want at most 512"},
		{274, "record_lines=true", "[]"},
		{275, "record_lines=true", "825 recordings, but a journal holds 824"},
		{412, "feed=raw", "[]"},
		{413, "feed=raw", "826 recordings"},
		{413, "feed=" + feed.CboeName, "826 recordings"},
	} {
		text := []byte("channels:\n")
		for i := range test.channels {
			text = fmt.Appendf(text, "  - {name: c%d, lines: ['239.1.0.1:%[1]d', '239.2.0.1:%[1]d']}\n", 20000+i)
		}
		c, err := load(t, "capture", string(text), test.set)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(c.Warnings)
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%d channels with %s: got %s, want %s", test.channels, test.set, got, test.want)
		}
	}
}

func listChanges(b *strings.Builder, prefix string, defaults, got []Field) {
	for i, f := range got {
		if !reflect.DeepEqual(defaults[i].effective(), f.effective()) {
			fmt.Fprintf(b, "%s%s: %v\n", prefix, f.Name, f.effective())
		}
	}
}

func TestTheExampleIsValid(t *testing.T) {
	c, err := load(t, "capture", string(Example))
	if err != nil {
		t.Fatal(err)
	}
	if channels, _, err := c.Capture(); err != nil || len(channels) != 2 {
		t.Errorf("%d channels, %v", len(channels), err)
	}
}

func TestYearsAreNeverShorterThanCalendarYears(t *testing.T) {
	for years := 1; years <= 30; years++ {
		d, ok := ParseDuration(fmt.Sprint(years, "y"))
		for year := 2024; year < 2028; year++ {
			start := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
			if extra := d - start.AddDate(years, 0, 0).Sub(start); !ok || extra < 0 || extra > 24*time.Hour {
				t.Errorf("%dy from %d ends %v late", years, year, extra)
			}
		}
	}
	for _, text := range []string{"y", "-0.001y", "1000y", "1dy"} {
		if _, ok := ParseDuration(text); ok {
			t.Errorf("%s is accepted", text)
		}
	}
}

func TestEveryKeyIsDescribed(t *testing.T) {
	c := New()
	for _, f := range c.AllKeys() {
		if !strings.HasSuffix(f.Help, ".") || f.Type() == "" {
			t.Errorf("%s: help %q, type %q", f.Name, f.Help, f.Type())
		}
		for bound := range strings.SplitSeq(f.tag.Get("range"), "..") {
			if bound != "" && f.Set(bound) != nil {
				t.Errorf("%s refuses its own bound %s", f.Name, bound)
			}
		}
		for needed := range strings.FieldsSeq(f.tag.Get("needs")) {
			if _, ok := c.Key(needed); !ok {
				t.Errorf("%s needs the unknown key %s", f.Name, needed)
			}
		}
	}
}

// A program that uses the packages directly behaves like the commands.
func TestDefaultsAgreeWithThePackages(t *testing.T) {
	c := New()
	got := fmt.Sprint(c.Sync, c.SegmentSize, c.SegmentTime, c.QueueBytes, c.MTU, c.RateTotal,
		c.Defaults.GapTimeout, c.Defaults.RequestRate, c.Defaults.RecoveryThreshold)
	want := fmt.Sprint(store.DefaultSync, store.DefaultSegmentSize, store.DefaultSegmentTime, store.DefaultQueueBytes,
		moldcast.DefaultMTU, admit.DefaultTotal, gap.DefaultTimeout, gap.DefaultRate, gap.DefaultThreshold)
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestAnExplicitZeroIsNotTheStoresDefault(t *testing.T) {
	if o := New().StoreOptions(); o.MinFree != 0 || o.SegmentTime != time.Hour {
		t.Errorf("defaults: %+v", o)
	}
	c, err := load(t, "capture", "{sync: 0, segment_time: 0, min_free: 0, segment_size: 16KiB, queue_bytes: 4MiB}", "lines=239.1.1.1:5")
	if err != nil {
		t.Fatal(err)
	}
	o := c.StoreOptions()
	if o.Sync != 1 || o.MinFree != 1 || o.SegmentTime < 10_000*time.Hour {
		t.Errorf("zeroes: %+v", o)
	}
	a, err := store.OpenWriter(t.TempDir(), o)
	if err != nil {
		t.Fatal(err)
	}
	a.Close()
}

func TestRequestServersKeepTheirPortAndWindow(t *testing.T) {
	c, err := load(t, "listen", `defaults: {request_server: ['127.0.0.1:5,window=1000', 'source:7,window=50', '0.0.0.0:6']}`)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := c.Receiver()
	var got []string
	for _, s := range cfg.Servers {
		got = append(got, fmt.Sprint(s, " ", s.Window))
	}
	if want := "127.0.0.1:5 1000, source:7 50, 127.0.0.1:6 0"; err != nil || strings.Join(got, ", ") != want {
		t.Errorf("servers %s, %v; want %s", got, err, want)
	}
}

// No file causes a panic, and every valid one can be printed and built.
func FuzzLoad(f *testing.F) {
	f.Add(string(Example))
	for _, s := range []string{
		"", "\x00", "a: b\n  c: d", "channels: &x [*x]", "defaults: 5\nchannels: {}", "channels:\n  - ", "<<: {a: 1}", "? [a]\n: b",
		"channels: [{name: a, lines: [{group: '239.1.1.1:5'}], request_server: ['127.0.0.1:5,window=9', 'source:7'], ack: ['10.0.0.1:5']}]",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, content string) {
		c, err := load(t, "capture", content)
		if err != nil {
			if faults, ok := errors.AsType[Faults](err); !ok || faults.Error() == "" {
				t.Fatalf("the error %T has no fault", err)
			}
			return
		}
		if _, err := json.Marshal(c); err != nil {
			t.Fatal(err)
		}
		for i := range c.Channels { // A host name would be looked up.
			channel := &c.Channels[i]
			channel.Ack = nil
			for k, s := range channel.RequestServers {
				if _, err := netip.ParseAddrPort(string(s.Addr)); err != nil {
					channel.RequestServers[k].Addr = "source:7"
				}
			}
		}
		_, _, _ = c.Capture()
	})
}

// A secret is tried in place of each key and of each value.
func TestNoFaultRepeatsASecret(t *testing.T) {
	secrets := []string{
		"ops:HUSH", "*HUSH", "{ops:HUSH}", "!!int ops:HUSH", "wss://ops:HUSH@host/live", "'-----BEGIN KEY----- HUSH'",
		"'10.0.0.1:5,login=0001:FIRM:HUSH'", "'10.0.0.1:5,password=HUSH'", "{group: '239.1.1.1:5', password: HUSH}",
	}
	const channel = "\nchannels: [{name: a, lines: ['239.1.1.1:5']}]"
	for _, secret := range secrets {
		files := []string{secret, "{" + secret + ": 1, " + secret + ": 2}"}
		for _, f := range DefaultKeys() {
			setting := f.Name + ": " + secret
			if f.IsList() {
				setting = f.Name + ": [" + secret + "]"
			}
			files = append(files, setting+channel, "channels: [{"+setting+"}]")
		}
		for _, file := range files {
			_, err := load(t, "capture", file)
			if shown, _ := json.Marshal(err); strings.Contains(string(shown), "HUSH") {
				t.Errorf("%q: %s", file, shown)
			}
		}
	}
}

func TestEachCommandTakesTheGuardsOfANodesFile(t *testing.T) {
	const file = `{allow: [10.0.0.1], ack_allow: [], ack_key: f, http_config: f, http_hosts: [h], http_login: f, http_ca: f, evidence_key: f,
recovery_users: f, recovery_tls_cert: f, recovery_tls_key: f, rate_per_client: 5, rate_total: 5,
defaults: {recovery_login: f, recovery_tls: true, recovery_tls_ca: f}, channels: [{name: a, lines: ['239.1.1.1:5']}]}`
	for command, sets := range map[string][]string{"retransmit": {"retransmit_listen=:1"}, "replay": nil, "publish": nil, "listen": nil, "repair": nil} {
		c, err := load(t, command, file, sets...)
		if err != nil {
			t.Fatal(command, err)
		}
		isSet := changedKeys(c.AllKeys(), DefaultKeys())
		for _, f := range c.AllKeys() {
			isInFile := regexp.MustCompile(`\b` + f.Name + ":").MatchString(file)
			if isInFile && f.UsedBy(command) && !isSet[f.Name] {
				t.Errorf("%s drops %s", command, f.Name)
			}
		}
	}
}

func TestARepairLogsInAsTheChannelOfItsPeerDoes(t *testing.T) {
	login := filepath.Join(t.TempDir(), "login")
	if err := os.WriteFile(login, []byte("ops:secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := load(t, "repair", "channels: [{name: a, lines: ['239.1.1.1:5'], recovery: ['peer:1'], recovery_login: "+login+"}]")
	if err != nil {
		t.Fatal(err)
	}
	for peer, want := range map[Peer]string{"peer:1": "secret", "other:1": ""} {
		if cfg, err := c.Receiver(peer); err != nil || cfg.Peers.Password != want {
			t.Errorf("%s gets the password %q: %v", peer, cfg.Peers.Password, err)
		}
	}
}

func TestNestedMergesDoNotGrowExponentially(t *testing.T) {
	text := "x-0: &a0 {mtu: 999}\n"
	for i := range 100 {
		text += fmt.Sprintf("x-%d: &a%[1]d {<<: [*a%d, *a%[2]d]}\n", i+1, i)
	}
	if c, err := load(t, "retransmit", text+"<<: *a100"); err != nil || c.MTU != 999 {
		t.Error(err)
	}
}

func TestAServerForOtherHostsNeedsAllowOrItsOwnPasswords(t *testing.T) {
	const line = `channels: [{name: a, lines: ["239.1.1.1:1"]}]`
	for text, want := range map[string]string{
		`{http: "localhost:1", recovery_listen: "[::1]:2", retransmit_listen: "127.0.0.9:3", ` + line + `}`:     "",
		`{http: "tape1:1", recovery_listen: ":2", retransmit_listen: "10.0.0.1:3", ` + line + `}`:               "http retransmit_listen recovery_listen",
		`{allow: [], http: "tape1:1", recovery_listen: ":2", retransmit_listen: "10.0.0.1:3", ` + line + `}`:    "",
		`{recovery_users: f, recovery_listen: ":2", retransmit_listen: ":3", ` + line + `}`:                     "retransmit_listen",
		`{recovery_users: f, channels: [{name: a, recovery_listen: ":2"}]}`:                                     "",
		`{recovery_listen: ":2", channels: [{name: a, snapshot_listen: [":3"]}]}`:                               "recovery_listen channels[0].snapshot_listen",
		`channels: [{name: a, retransmit_listen: ":2,answers=239.9.9.9:9,login=f", snapshot_listen: ["1@:3"]}]`: "",
	} {
		file := filepath.Join(t.TempDir(), "node.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := Check(file, nil)
		if err != nil {
			t.Fatal(err)
		}
		var paths []string
		for _, f := range c.LoopbackOnly(false) {
			paths = append(paths, f.Path)
		}
		if got := strings.Join(paths, " "); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
