package fields

import (
	"regexp"
	"strings"
)

// Market is one of Nasdaq's three markets. They have the same messages, and no feed names its own market. So it is taken
// from the name of the file or recording. Books need it, because an operational halt applies to one market only.
type Market string

// The markets, with the suffixes that they get in the name of a session.
const (
	Nasdaq Market = ""
	BX     Market = "BX"
	PSX    Market = "PX"
)

// marketWord matches BX, PX or PSX, unless it is part of a longer word.
var marketWord = regexp.MustCompile(`(?:^|[^A-Z])(BX|PS?X)(?:[^A-Z]|$)`)

// MarketIn returns the market that is a word in the name of a file or a recording, or else Nasdaq.
func MarketIn(name string) Market {
	switch found := marketWord.FindStringSubmatch(strings.ToUpper(name)); {
	case found == nil:
		return Nasdaq
	case found[1] == "BX":
		return BX
	}
	return PSX
}
