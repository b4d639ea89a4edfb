package recovery

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Options are what follows HOST:PORT in the address of a venue's recovery service, as in
//
//	10.0.0.5:18000,answers=239.255.0.9:26409,login=/etc/moldtape/cboe
//
// Which of them are needed depends on the feed, and on whether moldtape is the client or the server. So ParseOptions checks
// only their form, and Check the rest.
type Options struct {
	Answers          []AnswerGroup // answers=, which may be repeated
	LoginFile        string
	Product, Channel *uint32   // the venue's numbers for the feed; nil if not set
	Schema           CMESchema // which templates a server of CME uses for Logon and Logout
}

// AnswerGroup is a multicast group that carries resent packets.
type AnswerGroup struct {
	Unit uint8 // the part of a Cboe feed whose packets it carries; 0 is every unit
	Addr netip.AddrPort
}

func (g AnswerGroup) String() string {
	if g.Unit == 0 {
		return g.Addr.String()
	}
	return fmt.Sprintf("%d@%v", g.Unit, g.Addr)
}

// ErrUnknownOption is returned without the option's name. If a user has wrongly put a password with a comma into the address,
// that name would be a part of it.
var ErrUnknownOption = errors.New("an option is unknown")

// ParseOptions reads options that are separated by commas. A comma may come first.
func ParseOptions(text string) (Options, error) {
	var o Options
	if text == "" {
		return o, nil
	}
	for option := range strings.SplitSeq(strings.TrimPrefix(text, ","), ",") {
		key, value, _ := strings.Cut(option, "=")
		if err := o.set(key, value); err == ErrUnknownOption {
			return Options{}, err
		} else if err != nil {
			return Options{}, fmt.Errorf("option %q: %w", key, err)
		}
	}
	return o, nil
}

func (o *Options) set(key, value string) (err error) {
	if key != "answers" && o.has(key) {
		return errors.New("want it only once")
	}
	switch key {
	case "answers":
		return o.addGroup(value)
	case "login":
		o.LoginFile = value
		if value == "" {
			return errors.New("want the name of a file")
		}
	case "product":
		o.Product, err = parseNumber(value, math.MaxUint8)
	case "channel":
		o.Channel, err = parseNumber(value, math.MaxUint32)
	case "schema":
		o.Schema = CMESchema(value)
		if o.Schema != CMERecovery && o.Schema != CMECore {
			return errors.New("want recovery or core")
		}
	default:
		return ErrUnknownOption
	}
	return err
}

func parseNumber(text string, highest uint64) (*uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n > highest {
		return nil, fmt.Errorf("want a number from 0 to %d", highest)
	}
	return new(uint32(n)), nil
}

func (o *Options) addGroup(text string) error {
	var g AnswerGroup
	if digits, rest, hasUnit := strings.Cut(text, "@"); hasUnit {
		unit, err := strconv.ParseUint(digits, 10, 8)
		if err != nil || unit == 0 {
			return errors.New("want a unit from 1 to 255 before the @")
		}
		g.Unit = uint8(unit)
		text = rest
	}
	g.Addr, _ = netip.ParseAddrPort(text)
	switch {
	case !g.Addr.Addr().Is4() || !g.Addr.Addr().IsMulticast() || g.Addr.Port() == 0:
		return errors.New("want an IPv4 multicast group and port, such as 239.255.0.9:26409")
	case slices.Contains(o.Answers, g):
		return fmt.Errorf("want %v only once", g)
	}
	o.Answers = append(o.Answers, g)
	return nil
}

// String returns each option after a comma, so that the text can follow HOST:PORT.
func (o Options) String() string {
	var b strings.Builder
	for _, g := range o.Answers {
		fmt.Fprintf(&b, ",answers=%v", g)
	}
	if o.LoginFile != "" {
		fmt.Fprintf(&b, ",login=%s", o.LoginFile)
	}
	if o.Product != nil {
		fmt.Fprintf(&b, ",product=%d", *o.Product)
	}
	if o.Channel != nil {
		fmt.Fprintf(&b, ",channel=%d", *o.Channel)
	}
	if o.Schema != "" {
		fmt.Fprintf(&b, ",schema=%s", o.Schema)
	}
	return b.String()
}

// has reports whether an option is set. String lists exactly those that are.
func (o Options) has(key string) bool { return strings.Contains(o.String(), ","+key+"=") }

// NYSEChannel returns the product and the channel, if both are set.
func (o Options) NYSEChannel() (NYSEChannel, bool) {
	if o.Product == nil || o.Channel == nil {
		return NYSEChannel{}, false
	}
	return NYSEChannel{uint8(*o.Product), uint8(*o.Channel)}, true
}

// Role is a side of a protocol.
type Role string

// The values of Role.
const (
	Client Role = "client"
	Server Role = "server"
)

const required, optional = true, false

// optionsByFeed has the options that apply to each feed and role, and whether each is required.
var optionsByFeed = map[string]map[Role]map[string]bool{
	Cboe: {
		Client: {"answers": required, "login": required},
		Server: {"answers": required, "login": optional},
	},
	NYSE: {
		Client: {"answers": required, "login": required, "product": optional, "channel": optional},
		Server: {"answers": required, "login": optional, "product": optional, "channel": optional},
	},
	CME: {
		Client: {"login": required, "channel": required},
		Server: {"login": optional, "channel": optional, "schema": optional},
	},
}

// HasLogin reports whether the request server of a feed can demand a login.
func HasLogin(feed string) bool {
	_, applies := optionsByFeed[feed][Server]["login"]
	return applies
}

// optionForms has all options, as an error shows them.
var optionForms = []string{"answers=GROUP:PORT", "login=FILE", "product=N", "channel=N", "schema=NAME"}

// Missing returns the required options that are not set, in a form such as ",login=FILE".
func (o Options) Missing(feed string, role Role) (missing string) {
	for _, form := range optionForms {
		key, _, _ := strings.Cut(form, "=")
		if isRequired := optionsByFeed[feed][role][key]; isRequired && !o.has(key) {
			missing += "," + form
		}
	}
	return missing
}

// Check reports an option that does not apply, or all that are missing. A feed whose
// protocol is not in this package takes no options.
func (o Options) Check(feed string, role Role) error {
	for _, form := range optionForms {
		key, _, _ := strings.Cut(form, "=")
		if _, applies := optionsByFeed[feed][role][key]; o.has(key) && !applies {
			return fmt.Errorf("the option %s= does not apply to a %s of %s: remove it", key, role, feed)
		}
	}
	missing := o.Missing(feed, role)
	hasUnit := slices.ContainsFunc(o.Answers, func(g AnswerGroup) bool { return g.Unit != 0 })
	switch {
	case missing != "":
		return fmt.Errorf("a %s of %s needs more than HOST:PORT: add %s to the address", role, feed, missing)
	case hasUnit && (feed != Cboe || role != Server):
		return fmt.Errorf("only a server of %s takes answers=UNIT@G:P: remove the unit", Cboe)
	case feed == NYSE && o.has("product") != o.has("channel"):
		return errors.New("product= and channel= belong together: set both, or neither to use those of the feed's reset")
	case feed == NYSE && o.has("channel") && *o.Channel > math.MaxUint8:
		return fmt.Errorf("channel=%d: want a number from 0 to 255 for %s", *o.Channel, NYSE)
	}
	return nil
}
