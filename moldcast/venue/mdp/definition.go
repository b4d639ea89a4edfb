package mdp

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strconv"
)

// The depths of books, in levels on each side.
const (
	UsualDepth   = 10 // of a future
	MaxDepth     = 25 // A deeper book would not fit into one packet of a snapshot.
	impliedDepth = 2  // of the levels that CME derives from orders in related instruments
)

const one = 1e9 // in billionths

// A Definition describes an instrument. CME's updates have only a security id. The symbol, the depth of the book and the
// scale of its prices come from a separate definition message, which a recording may lack. Undefined then supplies
// defaults.
type Definition struct {
	Terms
	Message []byte // as it was recorded; nil if none was
}

// Terms are those parts of a Definition on which a book depends.
type Terms struct {
	ID                  int32
	Symbol              string
	Product             Product
	Depth, ImpliedDepth int
	MayBeImplied        bool  // The instrument can have implied levels.
	DisplayFactor       int64 // turns a price on the wire into the quoted one; in billionths
}

// A Product names the instruments that open and close together. Without Asset, it is a whole group.
type Product struct{ Group, Asset string }

// Undefined returns the defaults for an instrument without a definition. Its symbol is its id. The depth 0 means UsualDepth.
func Undefined(id int32, depth int) Definition {
	return Definition{ID: id, Symbol: nameOf(id), Depth: cmp.Or(depth, UsualDepth), ImpliedDepth: impliedDepth, DisplayFactor: one}
}

func nameOf(id int32) string { return strconv.Itoa(int(id)) }

// Quoted returns a price as traders quote it. Both are in billionths.
func (t *Terms) Quoted(price int64) int64 {
	return int64(math.Round(float64(price) / (one / float64(t.DisplayFactor)))) // A factor such as 0.01 is no exact float, but its inverse is.
}

// IsDefinition reports whether the methods Definition and Total apply.
func (m *Message) IsDefinition() bool { return m.kind == definition }

// Total returns how many definitions the channel has, or 0. CME repeats them all in a loop, and states the number there.
func (m *Message) Total() int { return int(m.int("TotNumReports")) }

// Definition returns a copy of the message's content.
func (m *Message) Definition() Definition {
	depths := map[string]int{} // by feed type
	// A message has fixed fields, m.block, and a list of entries of m.width bytes each. Its template says where the fields
	// are. In a definition, each entry gives the depth of one feed type.
	for e := range slices.Chunk(m.entries, m.width) {
		depths[m.template.entry.feedType.Text(e)] = min(int(uint8(m.template.entry.depth.Int(e))), MaxDepth)
	}
	factor, _ := m.template.Field("DisplayFactor").Billionths(m.block)
	// The feed type GBX gives the depth of the direct levels, and GBI that of the implied ones.
	d := Undefined(int32(m.int("SecurityID")), depths["GBX"])
	d.Symbol = m.text("Symbol")
	d.Product = m.product()
	d.ImpliedDepth = max(depths["GBI"], impliedDepth)
	d.MayBeImplied = depths["GBI"] > 0
	d.DisplayFactor = cmp.Or(max(factor, 0), one)
	d.Message = bytes.Clone(m.whole)
	return d
}

func (m *Message) product() Product { return Product{m.text("SecurityGroup"), m.text("Asset")} }
