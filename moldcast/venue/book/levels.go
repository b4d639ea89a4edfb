package book

import (
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// Price is in billionths of a dollar, the finest unit of all protocols. In JSON it is a number of dollars.
// At CME, it has the unit in which the instrument is quoted, and may be 0 or negative.
type Price int64

// Dollar is the price of one dollar.
const Dollar Price = 1e9

// NoPrice stands for an unknown price, or for that of an empty side. In JSON it is null or absent.
const NoPrice Price = math.MinInt64

// IsZero lets the JSON option omitzero leave out NoPrice instead of 0.
func (p Price) IsZero() bool { return p == NoPrice }

// Dollars returns the nearest float64. Its shortest decimal form is the exact price, up to 15 digits.
func (p Price) Dollars() float64 { return float64(p) / float64(Dollar) }

// String returns the dollars with four decimals, or with more if it needs them.
func (p Price) String() string {
	if p == NoPrice {
		return "-"
	}
	whole, fraction, _ := strings.Cut(strconv.FormatFloat(p.Dollars(), 'f', -1, 64), ".")
	return whole + "." + fraction + "0000"[min(len(fraction), 4):]
}

// MarshalJSON implements json.Marshaler.
func (p Price) MarshalJSON() ([]byte, error) {
	if p == NoPrice {
		return []byte("null"), nil
	}
	return strconv.AppendFloat(nil, p.Dollars(), 'f', -1, 64), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *Price) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		*p = NoPrice
		return nil
	}
	dollars, err := strconv.ParseFloat(string(text), 64)
	*p = Price(math.Round(dollars * float64(Dollar)))
	return err
}

// Side is the side of a book.
type Side uint8

// The sides.
const (
	Bid Side = iota
	Ask
)

// Level is the number of displayed shares at a price.
type Level struct {
	Price Price  `json:"price"`
	Size  uint64 `json:"size"`
}

// Levels holds both sides of a book. The zero value is empty.
type Levels struct {
	sides [2]ladder
}

// A ladder holds the levels of one side, sorted from the worst price to the best. The best is last, because most changes
// are near it, and an insertion there moves little.
//
// A side may have thousands of levels, so they are cut into runs: slices of fewer than maxRun consecutive levels. No change
// moves more than one run. Most sides need only top.
type ladder struct {
	top   []Level   // the last run; empty only if the side is
	deep  [][]Level // the runs before it
	count int32     // the levels of all runs
	room  int32     // the capacity of all runs
}

const maxRun = 256

// A place is where a price is, or where it belongs.
type place struct {
	run, index int    // as for ladder.run, and within that run
	size       uint64 // 0 if the price has no level
}

// run returns the run i. The runs count through deep, and top is the last.
func (d *ladder) run(i int) *[]Level {
	if i == len(d.deep) {
		return &d.top
	}
	return &d.deep[i]
}

// find searches the best few levels one by one, because most prices are among them. Only then does it bisect.
func (l *Levels) find(side Side, p Price) place {
	const near = 8
	d := &l.sides[side]
	sign := 1 - 2*Price(side) // 1 for bids, and -1 for offers, where a higher price is worse
	isWorse := func(level Level) bool { return sign*level.Price < sign*p }
	at := place{run: len(d.deep), index: len(d.top)}
	levels := d.top
	for at.index > 0 && !isWorse(levels[at.index-1]) && len(levels)-at.index < near {
		at.index--
	}
	if mayLieDeeper := at.index == 0 || len(levels)-at.index == near; mayLieDeeper {
		at.run = sort.Search(len(d.deep), func(i int) bool { return !isWorse(d.deep[i][len(d.deep[i])-1]) })
		levels = *d.run(at.run)
		at.index = sort.Search(len(levels), func(i int) bool { return !isWorse(levels[i]) })
	}
	if at.index < len(levels) && levels[at.index].Price == p {
		at.size = levels[at.index].Size
	}
	return at
}

// Set replaces a level, or removes it if its size is 0. It returns false and
// changes nothing if the side would have more than 65,536 levels.
func (l *Levels) Set(side Side, level Level) bool {
	return l.sides[side].set(l.find(side, level.Price), level)
}

func (d *ladder) set(at place, level Level) bool {
	switch found := at.size > 0; {
	case found && level.Size == 0:
		d.remove(at)
	case found:
		(*d.run(at.run))[at.index] = level
	case level.Size == 0: // There is nothing to remove.
	case d.count == maxLevels:
		return false
	default:
		d.insert(at, level)
	}
	return true
}

func (d *ladder) insert(at place, level Level) {
	d.count++
	levels := slices.Insert(*d.run(at.run), at.index, level)
	if len(levels) == maxRun { // The worse half becomes a new run before this one.
		d.deep = slices.Insert(d.deep, at.run, nil)
		d.replace(at.run, slices.Clone(levels[:maxRun/2]))
		levels = slices.Delete(levels, 0, maxRun/2)
		at.run++
	}
	d.replace(at.run, levels)
}

func (d *ladder) remove(at place) {
	d.count--
	levels := slices.Delete(*d.run(at.run), at.index, at.index+1)
	if len(levels) > 0 || len(d.deep) == 0 {
		d.replace(at.run, shrunk(levels))
		return
	}
	// The run is empty, and is dropped. If it was top, the last deep run takes its place.
	d.replace(at.run, nil)
	if at.run == len(d.deep) {
		at.run--
		d.top = d.deep[at.run]
	}
	d.deep = shrunk(slices.Delete(d.deep, at.run, at.run+1))
}

func (d *ladder) replace(run int, levels []Level) {
	old := d.run(run)
	d.room += int32(cap(levels) - cap(*old))
	*old = levels
}

// shrunk returns s, or a copy if most of its capacity is unused, so that the rest can be freed.
func shrunk[T any](s []T) []T {
	if cap(s) > 4*(len(s)+1) {
		return slices.Clone(s)
	}
	return s
}

// Best returns the highest bid or the lowest offer. It is zero if the side is empty.
func (l *Levels) Best(side Side) Level {
	if top := l.sides[side].top; len(top) > 0 {
		return top[len(top)-1]
	}
	return Level{}
}

const allLevels = 0 // for Top

// Top returns a copy of the best n levels of a side, best first. With 0 it returns all.
func (l *Levels) Top(side Side, n int) []Level {
	d := &l.sides[side]
	if n <= 0 || n > int(d.count) {
		n = int(d.count)
	}
	levels := make([]Level, 0, n)
	for i := len(d.deep); len(levels) < n; i-- {
		run := *d.run(i)
		for j := len(run) - 1; j >= 0 && len(levels) < n; j-- {
			levels = append(levels, run[j])
		}
	}
	return levels
}

// Len returns the number of levels on both sides.
func (l *Levels) Len() int { return int(l.sides[Bid].count + l.sides[Ask].count) }

// Bytes returns the memory of the levels.
func (l *Levels) Bytes() int {
	const perLevel = 16
	return perLevel * int(l.sides[Bid].room+l.sides[Ask].room)
}

// crossed reports whether the best bid reaches the best offer. Equal prices count, because the venue would have matched
// them too.
func (l *Levels) crossed() bool {
	bid, ask := l.Best(Bid), l.Best(Ask)
	return bid.Size > 0 && ask.Size > 0 && bid.Price >= ask.Price
}
