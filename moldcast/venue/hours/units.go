package hours

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// maxUnits keeps a typing error such as 1-80000 from filling the daily report.
const maxUnits = 256

// Units are the units that a channel must receive on each trading day, in ascending order. A unit is a part of a feed with
// its own sequence numbers, as at Cboe. With the list, the daily report notices a unit that has sent nothing at all. The
// text is a list of numbers and ranges, such as "1-8" or "1-4,7". The value nil is not set.
type Units []uint32

// UnmarshalText reads a list of at most 256 units.
func (u *Units) UnmarshalText(text []byte) error {
	var units Units
	for item := range strings.SplitSeq(string(text), ",") {
		ends := strings.SplitN(item, "-", 2)
		first, errFirst := strconv.ParseUint(strings.TrimSpace(ends[0]), 10, 32)
		last, errLast := strconv.ParseUint(strings.TrimSpace(ends[len(ends)-1]), 10, 32)
		if errors.Join(errFirst, errLast) != nil || last < first {
			return errors.New("want the numbers of units, such as 1-8 or 1-4,7")
		}
		if uint64(len(units))+last-first >= maxUnits {
			return fmt.Errorf("want at most %d units", maxUnits)
		}
		for unit := first; unit <= last; unit++ {
			units = append(units, uint32(unit))
		}
	}
	slices.Sort(units)
	*u = slices.Compact(units)
	return nil
}

// MarshalText returns the result of String.
func (u Units) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// String joins consecutive units to a range, as in "1-4,7".
func (u Units) String() string {
	var items []string
	for i, unit := range u {
		if i > 0 && u[i-1]+1 == unit {
			first, _, _ := strings.Cut(items[len(items)-1], "-")
			items[len(items)-1] = fmt.Sprint(first, "-", unit)
		} else {
			items = append(items, fmt.Sprint(unit))
		}
	}
	return strings.Join(items, ",")
}
