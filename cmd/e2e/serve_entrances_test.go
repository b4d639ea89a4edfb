package e2e

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// An entrance is a port of a node, with a client for it.
type entrance struct {
	name, feed, network string
	key, options        string // of its address
	guard               string // the key or option that names the file of passwords; empty if the protocol has none
	secrets             string // the content of that file, with the password "secret"

	request func(password string) []byte
	success string // matches the start of an answer that admits the client, in hexadecimal
}

func entrances(t *testing.T) []entrance {
	soup := func(password string) []byte {
		return fmt.Appendf([]byte{0, 47, 'L'}, "%-6.*s%-10s%10s%20d", len(password), "user", password, "", 1)
	}
	get := func(path string) func(string) []byte {
		return func(password string) []byte {
			r := must(http.NewRequest("GET", "http://127.0.0.1"+path, nil))
			r.Close = true
			if password != "" {
				r.SetBasicAuth("user", password)
			}
			return must(httputil.DumpRequestOut(r, false))
		}
	}
	cboe := func(password string) []byte {
		return fmt.Appendf([]byte{30, 0, 1, 0, 0, 0, 0, 0, 22, 1}, "0001FIRM  %-10s", password)
	}
	nyse := func(password string) []byte {
		request := make([]byte, 40)
		copy(request, []byte{40, 0, 11, 1, 7})
		copy(request[16:], "\x18\x00\x0a\x00\x01\x00\x00\x00\x01\x00\x00\x00"+password)
		copy(request[38:], []byte{11, 1})
		return request
	}
	cme := func(password string) []byte {
		logon := recovery.CMEClientMessage{Kind: recovery.CMELogon, Login: recovery.Login{User: "user", Password: password}}
		return recovery.CMEClientMessage{Kind: recovery.CMERequest, Channel: 310, ID: "1", First: 1, Last: 1}.Append(logon.Append(nil))
	}
	iex := func(string) []byte {
		h := []byte(distinctFeed("iex-tp", 0)[0])
		return recovery.IEXRequest{Protocol: le.Uint16(h[2:]), Channel: le.Uint32(h[4:]), Session: le.Uint32(h[8:]), Ranges: []moldcast.Range{{First: 1, Next: 2}}}.Append(nil)
	}
	mold := func(string) []byte { return append([]byte(orderFlow("ITCH")[0][:18]), 0, 1) }
	answers := ",answers=" + newGroup(t, 13)
	hashed := fmt.Sprintf("user:salt:%x", sha256.Sum256([]byte("saltsecret")))
	web := fmt.Sprintf("basic_auth_users:\n  user: %s", must(bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)))
	return []entrance{
		{"stream", "moldudp64", "tcp", "recovery_listen", "", "recovery_users", hashed, soup, "^001f41"},
		{"HTTP", "moldudp64", "tcp", "http", "", "http_config", web, get("/status"), fmt.Sprintf("^%x", "HTTP/1.1 200")},
		{"GLIMPSE", "moldudp64", "tcp", "snapshot_listen", "", "login", "user:secret", soup, "^001f41"},
		{"spin", "cboe-pitch", "tcp", "snapshot_listen", "", "login", "0001:FIRM:secret", cboe, "^.{16}030241"},
		{"Cboe", "cboe-pitch", "tcp", "retransmit_listen", answers, "login", "0001:FIRM:secret", cboe, "^.{16}030241"},
		{"NYSE", "nyse-pillar", "tcp", "retransmit_listen", answers + ",product=11,channel=1", "login", "secret", nyse, "^.{88}30"},
		{"CME", "cme-mdp3", "tcp", "retransmit_listen", ",channel=310", "login", "user:secret", cme, fmt.Sprintf("%x", Message(nil, 1))},
		{"MoldUDP64", "moldudp64", "udp", "retransmit_listen", "", "", "", mold, "."},
		{"IEX-UDP", "iex-tp", "udp", "retransmit_listen", "", "", "", iex, "."},
		{"IEX-TCP", "iex-tp", "tcp", "retransmit_listen", "", "", "", iex, "."},
	}
}

// admits tries the entrance from an address. Some servers refuse by silence, so it waits only for a limited time.
func (e entrance) admits(addr, from, password string, patience time.Duration) bool {
	local := map[string]net.Addr{"tcp": &net.TCPAddr{IP: net.ParseIP(from)}, "udp": &net.UDPAddr{IP: net.ParseIP(from)}}
	conn, err := (&net.Dialer{LocalAddr: local[e.network]}).Dial(e.network, addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	_, _ = conn.Write(e.request(password)) // The server may have closed the connection.
	_ = conn.SetDeadline(time.Now().Add(patience))
	answer, buffer := "", make([]byte, 2000)
	for err == nil {
		var n int
		n, err = conn.Read(buffer)
		answer += hex.EncodeToString(buffer[:n])
		if regexp.MustCompile(e.success).MatchString(answer) {
			return true
		}
	}
	return false
}

// configure returns a node's file, and each command line that should open the entrance with the same protection.
// A command whose name begins with "bare" would drop a login=, so it may serve nobody.
func (e entrance) configure(allow string) (file string, commands map[string]string) {
	bare := "127.0.0.1:0" + e.options
	addr, top, flags := bare, "", " --allow 127.0.0.1"
	if e.guard == "login" {
		addr += ",login=secrets"
	} else if e.guard != "" {
		top = e.guard + ": secrets\n"
		flags += " --set " + e.guard + "=secrets"
	}
	own := fmt.Sprintf("%s: %q", e.key, addr)
	switch e.key {
	case "snapshot_listen":
		own = fmt.Sprintf("%s: [%q]", e.key, addr)
	case "http":
		top, own = top+own+"\n", ""
	}
	file = fmt.Sprintf("serve: true\nallow: %s\n%schannels: [{name: day, feed: %s, lines: [127.0.0.1:0], %s}]\n", allow, top, e.feed, own)
	commands = map[string]string{"capture file": "capture --config node.yaml", "retransmit file": "retransmit --config node.yaml"}
	servers := map[string]string{"retransmit": "retransmit --channel day --feed " + e.feed}
	if e.key != "recovery_listen" {
		servers["replay"] = "replay day --group 127.0.0.1:9 --linger 1h --speed max"
	}
	if e.key == "http" {
		servers["replay"] += " --set paused=true"
		servers["relay"] = "retransmit --relay ws://127.0.0.1:1/live"
	}
	if e.feed == "moldudp64" && e.guard != "login" {
		commands["capture flags"] = "capture --channel day --line 127.0.0.1:0 --set " + e.key + "=" + addr + flags
		commands["capture both"] = "capture --config node.yaml --set " + e.key + "=" + addr
	}
	if e.name == "MoldUDP64" {
		servers["publish"] = "publish --group 127.0.0.1:9 --session FLOW --generate 9 --linger 1h"
	}
	for name, command := range servers {
		command += " --set " + e.key + "="
		commands[name+" flags"] = command + addr + flags
		commands[name+" both"] = command + addr + " --config node.yaml"
		if addr != bare {
			commands["bare "+name] = command + bare + " --config node.yaml"
		}
	}
	return file, commands
}

// try starts a command. Only the right client may be served, and it must be if isOpen is set.
func (e entrance) try(t *testing.T, dir, command string, isOpen bool) {
	p := Start(t, dir, strings.Fields(command+" --interface lo")...)
	ready := <-p.Lines // It is empty if the command has refused to start.
	field := strings.TrimSuffix(e.key, "_listen")
	addrs := regexp.MustCompile(`"`+field+`":\[?"(.*?)"`).FindAllStringSubmatch(ready, -1)
	if isOpen && len(addrs) == 0 {
		t.Fatalf("%s has no such port: %s %s", command, ready, &p.Stderr)
	}
	for _, addr := range addrs {
		refused := [][2]string{{"127.0.0.2", "secret"}}
		if isOpen {
			envtest.Eventually(t, "the right client is served", func() bool { return e.admits(addr[1], "127.0.0.1", "secret", time.Second) })
		} else {
			refused = append(refused, [2]string{"127.0.0.1", "secret"})
		}
		if e.guard != "" {
			refused = append(refused, [2]string{"127.0.0.1", ""}, [2]string{"127.0.0.1", "guess"})
		}
		var clients sync.WaitGroup
		for _, c := range refused {
			clients.Go(func() {
				if e.admits(addr[1], c[0], c[1], 200*time.Millisecond) {
					t.Errorf("%s serves %s with the password %q", command, c[0], c[1])
				}
			})
		}
		clients.Wait()
	}
}

func TestNoEntranceServesWithoutThePasswordOrToARefusedNetwork(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	var all sync.WaitGroup
	for _, e := range entrances(t) {
		all.Go(func() { t.Run(e.name, e.tryEachWay) })
	}
	all.Wait()
}

// newPlant returns a folder whose archive has a recording for the entrance.
func (e entrance) newPlant(t *testing.T) *plant {
	p := newPlant(t)
	packets := distinctFeed(e.feed, 0)
	if protocol := map[string]string{"moldudp64": "ITCH", "cboe-pitch": "PITCH"}[e.feed]; protocol != "" {
		packets = orderFlow(protocol)
	}
	p.store("day", e.feed, packets, "239.255.0.1:9")
	return p
}

func (e entrance) tryEachWay(t *testing.T) {
	p := e.newPlant(t)
	const local = "[127.0.0.1]"
	withoutLastUser := e.secrets[:strings.LastIndex(e.secrets, "\n")+1]
	for _, c := range []struct{ name, allow, secrets string }{
		{"sound", local, e.secrets}, {"empty list", "[]", e.secrets}, {"null list", "", e.secrets},
		{"no user", local, withoutLastUser}, {"only comments", local, "# nobody\n"}, {"no file", local, ""},
	} {
		file, commands := e.configure(c.allow)
		p.file("node.yaml", "%s", file)
		p.file("secrets", "%s", c.secrets)
		if c.name == "no file" {
			mustSucceed(t, os.Remove(filepath.Join(p.dir, "secrets")))
		}
		for name, command := range commands {
			emptiesList := c.allow != local && strings.Contains(command, "--config")
			emptiesFile := c.secrets != e.secrets && e.guard != ""
			if isSound := c.name == "sound"; isSound || emptiesList || emptiesFile {
				t.Run(c.name+"/"+name, func(t *testing.T) { e.try(t, p.dir, command, isSound && !strings.HasPrefix(name, "bare")) })
			}
		}
	}
}

func TestAnEmptyFlagDropsNoProtection(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	for _, flag := range []string{"--config=", "--allow=", "--set=recovery_users=", "--set=http_config=", "--set=recovery_tls_cert="} {
		Start(t, p.dir, "capture", "--line", "127.0.0.1:0", "--recovery-listen", "127.0.0.1:0", "--http", "127.0.0.1:0", flag).Exit(2)
	}
}

func TestNoErrorRepeatsTheLoginOfAURL(t *testing.T) {
	t.Parallel()
	s := site{t: t, dir: t.TempDir()}
	Run(t, s.dir, 0, ImportArgs(t, s.dir, 1, 10)...)
	for command, code := range map[string]int{"repair latest --from s3": 1, "backup s3": 2, "diff latest --with tcp": 1} {
		s.run(command+"://ops:SECRET@tape/x", code, "://...@tape/x")
	}
}

// A rejected reload would leave the removed client its access.
func TestRemovingTheLastClientLocksItOutAtAReload(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	e := entrances(t)[1]
	for _, command := range []string{"capture", "retransmit"} {
		p, addr := newPlant(t), freeAddress(t)
		Run(t, p.dir, 0, ImportArgs(t, p.dir, 1, 10)...)
		write := func(allow, secrets string) {
			p.file("node.yaml", "http: %s\nhttp_config: secrets\n%s\nchannels: [{name: day, lines: [127.0.0.1:0]}]", addr, allow)
			p.file("secrets", "%s", secrets)
		}
		write("", e.secrets)
		node := Start(t, p.dir, command, "--config", "node.yaml")
		node.Event("ready")
		for _, c := range [][2]string{{"allow:", e.secrets}, {"", e.secrets}, {"", "basic_auth_users:"}} {
			write(c[0], c[1])
			node.Signal(syscall.SIGHUP)
			node.Event("ready")
			if want := c == [2]string{"", e.secrets}; e.admits(addr, "127.0.0.1", "secret", Hang) != want {
				t.Errorf("%s with %q: want access %v", command, c, want)
			}
		}
		node.Signal(syscall.SIGTERM)
		node.Exit(0)
		if log := node.Stderr.String(); !strings.Contains(log, "it admits nobody") || !strings.Contains(log, "port admits nobody") {
			t.Errorf("a warning is missing: %s", log)
		}
	}
}

// otherHost is a private address that is not loopback. The tests add it to their own network namespace.
const otherHost = "10.9.0.2"

// exposed writes node.yaml, in which the entrance listens on all addresses with the protection "allow", "passwords" or
// "nothing". It returns each command that can open the entrance from that file.
func (e entrance) exposed(p *plant, protection string) (commands []string) {
	addr, top := "0.0.0.0:0"+e.options, "serve: true\n"
	switch {
	case protection == "allow":
		top += "allow: [127.0.0.1, " + otherHost + "]\n"
	case protection == "passwords" && e.guard == "login":
		addr += ",login=secrets"
	case protection == "passwords":
		top += e.guard + ": secrets\n"
	}
	own := fmt.Sprintf("%s: %q", e.key, addr)
	switch e.key {
	case "snapshot_listen":
		own = fmt.Sprintf("%s: [%q]", e.key, addr)
	case "http":
		top, own = top+own+"\n", ""
	}
	p.file("node.yaml", "%schannels: [{name: day, feed: %s, lines: [127.0.0.1:0], %s}]\n", top, e.feed, own)
	p.file("secrets", "%s", e.secrets)
	commands = []string{"capture", "retransmit"}
	flag := " --set " + e.key + "=" + addr
	if e.key != "recovery_listen" {
		commands = append(commands, "replay day --group 127.0.0.1:9 --linger 1h --speed max"+flag)
	}
	switch e.name {
	case "MoldUDP64":
		commands = append(commands, "publish --group 127.0.0.1:9 --session FLOW --generate 9 --linger 1h"+flag)
	case "HTTP":
		commands = append(commands, "console --json --http "+addr)
	}
	return commands
}

func TestWithoutAllowOrPasswordsOnlyLoopbackIsServed(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	envtest.IP(t, "link set lo up")
	envtest.IP(t, "address add "+otherHost+"/32 dev lo")
	var all sync.WaitGroup
	for _, e := range entrances(t) {
		all.Go(func() { t.Run(e.name, e.tryEachProtection) })
	}
	all.Wait()
}

func (e entrance) tryEachProtection(t *testing.T) {
	p := e.newPlant(t)
	for protection, checkCode := range map[string]int{"nothing": 2, "allow": 0, "passwords": 0} {
		if protection == "passwords" && e.guard == "" {
			continue
		}
		commands := e.exposed(p, protection)
		if protection == "passwords" && e.name == "NYSE" { // Its login has no password, and so opens nothing.
			protection, checkCode = "nothing", 2
			commands = commands[:2] // A replay learns its feed too late for the warning.
		}
		Start(t, p.dir, "config", "check", "node.yaml").Exit(checkCode)
		for _, command := range commands {
			t.Run(protection+"/"+strings.Fields(command)[0], func(t *testing.T) { e.tryFromOtherHost(t, p.dir, command, protection) })
		}
	}
}

func (e entrance) tryFromOtherHost(t *testing.T, dir, command, protection string) {
	p := Start(t, dir, strings.Fields(command+" --config node.yaml --interface lo")...)
	ready := <-p.Lines
	port := regexp.MustCompile(`"` + strings.TrimSuffix(e.key, "_listen") + `":\[?"0.0.0.0(:\d+)"`).FindStringSubmatch(ready)
	if port == nil {
		t.Fatalf("there is no such port: %s %s", ready, &p.Stderr)
	}
	addr, isProtected := "127.0.0.1"+port[1], protection != "nothing"
	envtest.Eventually(t, "loopback is served", func() bool { return e.admits(addr, "127.0.0.1", "secret", time.Second) })
	if isProtected {
		envtest.Eventually(t, "the other host is served", func() bool { return e.admits(addr, otherHost, "secret", time.Second) })
	}
	if protection != "allow" && e.admits(addr, otherHost, "guess", 200*time.Millisecond) {
		t.Error("the other host is served without a right password")
	}
	p.Signal(syscall.SIGKILL)
	p.Exit(-1)
	if log := p.Stderr.String(); strings.Contains(log, "name their networks with --allow") == isProtected {
		t.Errorf("want a warning that names allow only if nothing protects the port: %s", log)
	}
}

func TestANodeThatRefusesOtherHostsRecordsAndReportsIt(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	const file = "recovery_listen: 0.0.0.0:0\nhttp: 127.0.0.1:0\nchannels: [{name: default, lines: [127.0.0.1:0]}]\n%s"
	p.file("node.yaml", file, "")
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	ready := node.Event("ready")
	recorder := &Recorder{Process: node, HTTP: ready["http"].(string), Line: DialLines(t, ready)[0]}
	recorder.Store(1, 10)
	wantProblem := func(want bool) {
		envtest.Eventually(t, "the status changes", func() bool {
			text := fmt.Sprint(Status(t, recorder.HTTP)["health"])
			return (strings.Contains(text, "loopback_only") && strings.Contains(text, "key allow")) == want
		})
	}
	wantProblem(true)
	for _, allow := range []string{"allow: [127.0.0.1, 10.0.0.0/8]", ""} {
		p.file("node.yaml", file, allow)
		node.Signal(syscall.SIGHUP)
		node.Event("ready")
		wantProblem(allow == "")
	}
}

func TestIdleConnectionsOfOneHostLockNoPeerOutOfTheStream(t *testing.T) {
	t.Parallel()
	stream := entrances(t)[0]
	command := "retransmit --recovery-listen 127.0.0.1:0 --http 127.0.0.1:0 --set recovery_readers=4"
	ready := Start(t, stream.newPlant(t).dir, strings.Fields(command)...).Event("ready")
	addr := ready["recovery"].(string)
	for range 6 {
		idle := must((&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP("127.0.0.2")}}).Dial("tcp", addr))
		t.Cleanup(func() { idle.Close() })
	}
	if !stream.admits(addr, "127.0.0.1", "", Hang) {
		t.Error("the peer is not served")
	}
	envtest.Eventually(t, "two refused connections and a displaced one are counted", func() bool {
		return strings.Contains(fmt.Sprint(Status(t, ready["http"].(string))), "full:3")
	})
}
