package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // A minimal host or container has no time zone files.

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// This file has the types of values, and their parsers. A key in the file and a flag are parsed by the same code: Field.Set
// looks up the Go type of the field in kinds.

type (
	// Size is a number of bytes. KB, MB … are powers of 1000, and KiB, MiB … of 1024.
	Size int64
	// ChannelName is a valid name of a channel.
	ChannelName string
	// Address is a local HOST:PORT. The host may be empty, and port 0 means any free port.
	Address string
	// Peer is the HOST:PORT of a TCP server. The host is resolved at each connection.
	Peer string
	// Unicast is the HOST:PORT of a UDP server with an IPv4 address.
	Unicast string
	// Offset is a duration that may be negative.
	Offset struct{ time.Duration }
	// Zone is the name of a time zone. The empty name means the system's.
	Zone string
)

// A kind has the parser of one Go type, and the placeholder for its values in the help.
type kind struct {
	placeholder string
	parse       func(string) (any, error)
}

var kinds = map[reflect.Type]kind{}

// addKind registers a type whose parse errors all mean "want " + form.
func addKind[T any](placeholder, form string, parse func(string) (T, bool)) {
	kinds[reflect.TypeFor[T]()] = kind{placeholder, func(s string) (any, error) {
		if v, ok := parse(s); ok {
			return v, nil
		}
		return nil, errors.New("want " + form)
	}}
}

// addParser registers a type whose parser words its own errors.
func addParser[T any](placeholder string, parse func(string) (T, error)) {
	kinds[reflect.TypeFor[T]()] = kind{placeholder, func(s string) (any, error) { return parse(s) }}
}

// succeeded adapts a parser that returns an error to addKind.
func succeeded[T any](v T, err error) (T, bool) { return v, err == nil }

func init() {
	addKind("TEXT", "", func(s string) (string, bool) { return s, true })
	addKind("bool", "true or false", func(s string) (bool, bool) { return succeeded(strconv.ParseBool(s)) })
	addKind("N", "a whole number", func(s string) (int, bool) { return succeeded(strconv.Atoi(s)) })
	addKind("N", "a whole number from 0", func(s string) (uint64, bool) { return succeeded(strconv.ParseUint(s, 10, 64)) })
	addKind("N", "a number", parseNumber)
	addKind("N", "a sequence number, 1..18446744073709551614", parseSeq)
	addKind("DUR", "a duration, such as 50ms, 1h30m or 90d", ParseDuration)
	addKind("DUR", "a duration, such as -37s", func(s string) (Offset, bool) {
		d, err := time.ParseDuration(s)
		return Offset{d}, err == nil
	})
	addKind("SIZE", "a size, such as 65536, 64MiB or 1GB", parseSize)
	addParser("TIME", span.ParseTime)
	addParser("TIME", ParseEnd)
	addParser("TIME|SEQ", moment.ParsePosition)
	addKind("ZONE", "a time zone, such as UTC or America/New_York", func(s string) (Zone, bool) {
		_, err := time.LoadLocation(s)
		return Zone(s), err == nil
	})
	addKind("NAME", "1 to 64 of A-Z a-z 0-9 . _ : -", func(s string) (ChannelName, bool) { return ChannelName(s), store.ValidChannel(s) })
	addKind("NAME", "1 to 10 printable characters, other bytes as %XX", func(s string) (moldcast.Session, bool) { return succeeded(moldcast.ParseSession(s)) })
	addKind("CIDR", "a network, such as 10.20.0.0/16", parseNetwork)
	addKind("ADDR", "a unicast HOST:PORT, such as 0.0.0.0:26401", ParseAddress)
	addKind("ADDR", "the HOST:PORT of a server", ParsePeer)
	addKind("ADDR", "the unicast HOST:PORT of an IPv4 server", ParseUnicast)
	addParser("ADDR", ParseServer)
	addKind("G:P", "GROUP:PORT[,interface=NAME][,source=ADDR]...[,tap][,standby], such as 239.255.0.1:26400", parseLine)
	addKind("G:P", "an address and port, such as 239.255.0.1:26400", func(s string) (netip.AddrPort, bool) { return succeeded(netip.ParseAddrPort(s)) })
}

func parseGroup(s string) (netip.AddrPort, bool) {
	a, err := netip.ParseAddrPort(s)
	return a, err == nil && a.Addr().Is4() && a.Addr().IsMulticast()
}

func parseNumber(s string) (float64, bool) {
	f, err := strconv.ParseFloat(s, 64)
	return f, err == nil && !math.IsNaN(f) && !math.IsInf(f, 0)
}

// parseSeq reads a sequence number, 1..2^64-2. The number after it must still fit, as the end of a range.
func parseSeq(s string) (moldcast.Seq, bool) {
	n, err := strconv.ParseUint(s, 10, 64)
	return moldcast.Seq(n), err == nil && n > 0 && n < math.MaxUint64
}

// ParseDuration reads a duration of Go, days such as 90d, or years such as 7y. It refuses negative values.
func ParseDuration(s string) (time.Duration, bool) {
	if inYears := strings.HasSuffix(s, "y"); inYears || strings.HasSuffix(s, "d") {
		days, ok := parseNumber(s[:len(s)-1])
		ok = ok && days >= 0
		if inYears {
			days = math.Ceil(days * 365.25) // A period that a law demands must not end a leap day early.
		}
		ns := days * 24 * float64(time.Hour)
		return time.Duration(ns), ok && ns < math.MaxInt64
	}
	d, err := time.ParseDuration(s)
	return d, err == nil && d >= 0
}

// ParseEnd reads the end of a period: a time, or a length such as +5s.
func ParseEnd(s string) (span.End, error) {
	duration, isLength := strings.CutPrefix(s, "+")
	if length, ok := ParseDuration(duration); isLength && ok {
		return span.Length(s, length), nil
	}
	t, err := span.ParseTime(s)
	if err == span.ErrTime {
		err = fmt.Errorf("%w, or a length, such as +5s", err)
	}
	return span.End{Time: t}, err
}

func parseSize(s string) (Size, bool) {
	// The library ignores commas, so it would read 1,5GB as 15 GB.
	n, err := humanize.ParseBytes(s)
	return Size(n), err == nil && n <= math.MaxInt64 && !strings.Contains(s, ",")
}

// parseNetwork also accepts a single address.
func parseNetwork(s string) (netip.Prefix, bool) {
	if a, err := netip.ParseAddr(s); err == nil {
		return netip.PrefixFrom(a, a.BitLen()), a.Zone() == ""
	}
	p, err := netip.ParsePrefix(s)
	return p.Masked(), err == nil
}

// splitAddress splits a HOST:PORT that is not a multicast address.
func splitAddress(s string) (host string, port uint16, ok bool) {
	host, digits, err := net.SplitHostPort(s)
	n, portErr := strconv.ParseUint(digits, 10, 16)
	ip, _ := netip.ParseAddr(host)
	// These characters in a host would belong to a login or an option.
	return host, uint16(n), err == nil && portErr == nil && !ip.IsMulticast() && !strings.ContainsAny(host, "@=,")
}

// plainAddress matches [SCHEME://]HOST[:PORT], or the path of a file. Neither has a place for a password.
var plainAddress = regexp.MustCompile(`^(\w+://)?([^:@=]*|\[[[:xdigit:]:.]*\])(:\d{0,5})?$`)

// ShownAddress returns the part of a wrong address that an error may repeat.
// The rest may contain a password.
func ShownAddress(text string) string {
	addr, _, hasOptions := strings.Cut(text, ",")
	switch {
	case !plainAddress.MatchString(addr):
		return "..."
	case hasOptions:
		return addr + ",..."
	}
	return addr
}

// ParseAddress checks a local address. The empty text means none.
func ParseAddress(s string) (Address, bool) {
	_, _, ok := splitAddress(s)
	return Address(s), ok || s == ""
}

// ParsePeer checks the address of a TCP server.
func ParsePeer(s string) (Peer, bool) {
	host, port, ok := splitAddress(s)
	return Peer(s), ok && host != "" && port != 0
}

// ParseUnicast checks the address of a UDP server.
func ParseUnicast(s string) (Unicast, bool) {
	_, ok := ParsePeer(s)
	numeric, err := netip.ParseAddrPort(s)
	isHostName := err != nil
	return Unicast(s), ok && (isHostName || numeric.Addr().Unmap().Is4())
}

// parseLine reads the address and the options of a line, which is one of the redundant copies of a feed.
func parseLine(s string) (capture.Line, bool) {
	parts := strings.Split(s, ",")
	addr, err := netip.ParseAddrPort(parts[0])
	line, ok := capture.Line{Addr: addr}, err == nil && addr.Addr().Is4()
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(part, "=")
		isOn, err := strconv.ParseBool(cmp.Or(value, "true")) // A bare "tap" means true; a file may also give the value.
		switch isBool := err == nil; {
		case key == "interface" && value != "" && line.Interface == "":
			line.Interface = value
		case key == "standby" && isBool:
			line.Standby = isOn
		case key == "tap" && isBool:
			line.Tap = isOn
		case key == "source":
			sender, _ := netip.ParseAddr(value)
			line.Senders = append(line.Senders, sender)
			ok = ok && sender.Is4() && !sender.IsMulticast()
		default:
			ok = false
		}
	}
	return line, ok
}

// Location returns the time zone.
func (z Zone) Location() *time.Location {
	if loc, err := time.LoadLocation(string(z)); err == nil && z != "" {
		return loc
	}
	return time.Local
}

// utcPattern matches the values of $TZ that really mean UTC, including the empty one.
var utcPattern = regexp.MustCompile(`^:?(UTC|(UTC|GMT)[+-]?0+)?$`)

// CheckDefault fails if the zone is the system's, and $TZ has an unknown name. Go would then silently use UTC.
func (z Zone) CheckDefault() error {
	name := os.Getenv("TZ")
	isFallback := time.Local.String() == "UTC" && !utcPattern.MatchString(name)
	if z == "" && isFallback {
		return fmt.Errorf("the variable TZ is %q: want the name of a time zone, such as America/New_York or UTC", name)
	}
	return nil
}

// Overlaps reports whether two sockets of one protocol would exclude each other. It resolves no name.
func (a Address) Overlaps(other Address) bool {
	host, port, _ := splitAddress(string(a))
	otherHost, otherPort, _ := splitAddress(string(other))
	all := func(host string) bool { return host == "" || host == "0.0.0.0" || host == "::" }
	hostsOverlap := host == otherHost || all(host) || all(otherHost)
	return port != 0 && port == otherPort && hostsOverlap
}

// ResolveUDP looks up the IPv4 address to listen on.
func (a Address) ResolveUDP() (netip.AddrPort, error) { return mcast.ResolveLocal(string(a)) }

// Since is a point in the past: a time, or a duration before now.
type Since struct {
	time span.Time
	ago  *time.Duration
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Since) UnmarshalText(text []byte) error {
	if d, ok := ParseDuration(string(text)); ok {
		s.ago = &d
		return nil
	}
	t, err := span.ParseTime(string(text))
	if err == span.ErrTime {
		return errors.New("want a duration, such as 7d, or " + span.TimeForms)
	}
	s.time = t
	return err
}

// Typed returns the time, which is not set if s is a duration.
func (s Since) Typed() span.Time { return s.time }

// At returns the instant, or the zero time if s is not set.
func (s Since) At(now time.Time) time.Time {
	switch {
	case s.ago != nil:
		return now.Add(-*s.ago)
	case s.time.IsSet():
		return s.time.At(now)
	}
	return time.Time{}
}
