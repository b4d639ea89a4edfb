package book

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
)

// Price is in 1/10,000 of a dollar, as in both protocols. In JSON it is a number of dollars.
type Price int64

// Dollars returns the nearest float64. Its shortest decimal form is the exact price.
func (p Price) Dollars() float64 { return float64(p) / 10_000 }

// String returns the dollars with four decimals.
func (p Price) String() string { return strconv.FormatFloat(p.Dollars(), 'f', 4, 64) }

// MarshalJSON implements json.Marshaler.
func (p Price) MarshalJSON() ([]byte, error) {
	return strconv.AppendFloat(nil, p.Dollars(), 'f', -1, 64), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *Price) UnmarshalJSON(text []byte) error {
	dollars, err := strconv.ParseFloat(string(text), 64)
	if err != nil || dollars < 0 || dollars > maxPrice.Dollars() {
		return fmt.Errorf("price %.20s: want a number from 0 to %v", text, maxPrice)
	}
	*p = Price(math.Round(dollars * 10_000))
	return nil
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
	// The best price is last, because most changes are near it and then move few levels.
	sides [2][]Level
}

func (l *Levels) find(side Side, p Price) (i int, found bool) {
	return slices.BinarySearchFunc(l.sides[side], p, func(level Level, p Price) int {
		if side == Ask {
			return cmp.Compare(p, level.Price)
		}
		return cmp.Compare(level.Price, p)
	})
}

func (l *Levels) size(side Side, p Price) uint64 {
	if i, found := l.find(side, p); found {
		return l.sides[side][i].Size
	}
	return 0
}

// Set replaces a level, or removes it if its size is 0. It returns false and
// changes nothing if the side would have more than 65,536 levels.
func (l *Levels) Set(side Side, level Level) bool {
	switch i, found := l.find(side, level.Price); {
	case found && level.Size == 0:
		l.sides[side] = slices.Delete(l.sides[side], i, i+1)
	case found:
		l.sides[side][i] = level
	case level.Size == 0:
	case len(l.sides[side]) == maxLevels:
		return false
	default:
		l.sides[side] = slices.Insert(l.sides[side], i, level)
	}
	return true
}

// Best returns the highest bid or the lowest offer. It is zero if the side is empty.
func (l *Levels) Best(side Side) Level { return l.At(side, 0) }

// At returns the level that has i better ones, or zero.
func (l *Levels) At(side Side, i int) Level {
	if levels := l.sides[side]; i < len(levels) {
		return levels[len(levels)-1-i]
	}
	return Level{}
}

// Top returns a copy of the best n levels of a side, best first. With 0 it returns all.
func (l *Levels) Top(side Side, n int) []Level {
	levels := l.sides[side]
	if n > 0 {
		levels = levels[max(0, len(levels)-n):]
	}
	levels = append([]Level{}, levels...)
	slices.Reverse(levels)
	return levels
}

// Len returns the number of levels on both sides.
func (l *Levels) Len() int { return len(l.sides[Bid]) + len(l.sides[Ask]) }

// Bytes returns the memory of the levels. It does not fall when a level is removed.
func (l *Levels) Bytes() int {
	const perLevel = 16
	return perLevel * (cap(l.sides[Bid]) + cap(l.sides[Ask]))
}

// crossed includes equal prices, because the venue would have matched them too.
func (l *Levels) crossed() bool {
	bid, ask := l.Best(Bid), l.Best(Ask)
	return bid.Size > 0 && ask.Size > 0 && bid.Price >= ask.Price
}
