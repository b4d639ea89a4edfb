package admit_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
)

const second = moldcast.Instant(time.Second)

var everyone = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}

func host(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), 5000)
}

func TestOnlyAllowedUnicastSendersAreAdmitted(t *testing.T) {
	for _, c := range []struct {
		allow   []netip.Prefix
		want    admit.Verdict
		senders []string
	}{
		{nil, admit.Admitted, []string{"127.0.0.7:1", "[::1]:1", "[::ffff:127.0.0.1]:1"}},
		{nil, admit.NotAllowed, []string{"10.1.2.3:1", "172.31.0.1:1", "192.168.0.1:1", "169.254.0.1:1", "[fe80::1%lo]:1", "192.0.2.1:1", "[2001:db8::1]:1"}},
		{admit.Networks(nil, true), admit.Admitted, []string{"172.31.0.1:1", "[::ffff:10.0.0.1]:1", "[fe80::1%lo]:1"}},
		{admit.Networks(nil, true), admit.NotAllowed, []string{"192.0.2.1:1", "172.32.0.1:1", "[2001:db8::1]:1"}},
		{admit.Networks([]netip.Prefix{}, true), admit.NotAllowed, []string{"127.0.0.1:1", "10.1.2.3:1"}},
		{everyone[1:], admit.NotAllowed, []string{"127.0.0.1:1"}},
		{everyone, admit.Admitted, []string{"192.0.2.1:1"}},
		{everyone, admit.BadSender, []string{"10.0.0.1:0", "0.0.0.0:1", "0.1.2.3:1", "224.0.0.1:1", "240.0.0.1:1", "255.255.255.255:1", "[ff02::1]:1", "[::]:1"}},
	} {
		for _, s := range c.senders {
			if got := admit.New(admit.Config{Allow: c.allow}).Admit(0, netip.MustParseAddrPort(s)); got != c.want {
				t.Errorf("%s with %v: verdict %d, want %d", s, c.allow, got, c.want)
			}
		}
	}
}

func TestFloodGetsOnlyTheRateAndTheBurst(t *testing.T) {
	const flood = 50_000
	anyPort := func(addr string) func(int) netip.AddrPort {
		return func(i int) netip.AddrPort { return netip.AddrPortFrom(netip.MustParseAddr(addr), uint16(1+i)) }
	}
	network := func(i int) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom16([16]byte{0xfd, 15: byte(i)}), 1)
	}
	for name, c := range map[string]struct {
		config     admit.Config
		from       func(int) netip.AddrPort
		size, want int
	}{
		"client":        {admit.Config{}, anyPort("10.0.0.1"), 1472, 2500},
		"loopback":      {admit.Config{}, anyPort("127.0.0.1"), 1472, 25_000},
		"IPv6 network":  {admit.Config{}, network, 1472, 2500},
		"large answers": {admit.Config{}, anyPort("10.0.0.1"), 60_000, 3_750_000 / 60_000},
		"low rate":      {admit.Config{Client: 10}, anyPort("10.0.0.1"), 100, 20},
		"total":         {admit.Config{Total: 4000}, host, 100, 5000},
		"unlimited":     {admit.Config{Client: admit.Unlimited}, anyPort("10.0.0.1"), 100, flood},
	} {
		c.config.Allow = everyone
		a, got := admit.New(c.config), 0
		for i := range flood {
			if now := second / flood * moldcast.Instant(i); a.Admit(now, c.from(i)) == admit.Admitted {
				a.Answered(now, c.from(i).Addr(), c.size)
				got++
			}
		}
		if got < c.want-1 || got > c.want+1 {
			t.Errorf("%s: %d answers, want %d", name, got, c.want)
		}
	}
}

// Forged senders neither cancel a debt nor take the tokens of a known client.
func TestForgedSendersDoNotAffectKnownClients(t *testing.T) {
	a, admitted := admit.New(admit.Config{Allow: everyone, Client: 2}), 0
	a.Admit(0, host(0))
	a.Answered(0, host(1).Addr(), 60_000)
	for i := range 20_000 {
		if a.Admit(0, host(2+i)) == admit.Admitted {
			admitted++
		}
	}
	if admitted > 4096 {
		t.Errorf("%d forged senders were admitted", admitted)
	}
	if v := a.Admit(0, host(0)); v != admit.Admitted {
		t.Errorf("the known client has verdict %d", v)
	}
	i := 20_000
	allocations := testing.AllocsPerRun(3000, func() {
		i++
		a.Admit(second, host(i))
	})
	if wait := a.Wait(second, host(1).Addr()); wait != 18*time.Second || allocations > 0 {
		t.Errorf("the debtor waits %v; %v allocations a request", wait, allocations)
	}
	if v := a.Admit(second, host(50_000)); v != admit.Admitted {
		t.Errorf("a new client has verdict %d", v)
	}
}
