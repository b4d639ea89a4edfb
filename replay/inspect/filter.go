package inspect

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/store"
)

// A UsageError means that the symbols or types do not fit the recording.
type UsageError struct{ error }

// A filter selects messages by type and symbol.
type filter struct {
	protocol *fields.Protocol
	types    []byte                 // empty selects all
	symbols  map[fields.Symbol]bool // the same

	// Most ITCH messages have only a locate code. Those with a symbol show what it stands for.
	locates   [1 << 16]locate
	unlocated map[fields.Symbol]bool // the symbols whose code is not known
	relocated bool                   // the code of a selected symbol has changed

	undecided uint64 // messages that were left out, but may be of a selected symbol
}

type locate struct {
	symbol          fields.Symbol
	known, selected bool
}

func newFilter(protocol *fields.Protocol, types, symbols []string) (*filter, error) {
	if protocol == nil && len(types)+len(symbols) > 0 {
		return nil, UsageError{fmt.Errorf("--symbol and --type: want a recording of %s, %s or %s", fields.ITCH.Name, fields.DEEP.Name, fields.TOPS.Name)}
	}
	f := &filter{protocol: protocol, symbols: map[fields.Symbol]bool{}}
	for _, name := range types {
		code, err := protocol.ParseType(name)
		if err != nil {
			return nil, UsageError{fmt.Errorf("--type: %w", err)}
		}
		f.types = append(f.types, code)
	}
	for _, name := range symbols {
		symbol, err := fields.ParseSymbol(name)
		if err != nil {
			return nil, UsageError{fmt.Errorf("--symbol: %w", err)}
		}
		f.symbols[symbol] = true
	}
	if protocol == fields.ITCH {
		f.unlocated = maps.Clone(f.symbols)
	}
	return f, nil
}

// findLocates reads until each symbol was named. A code holds for the whole day, so that
// may be outside of the range. Usually the directory in the first block has all.
func (f *filter) findLocates(ctx context.Context, v *store.View) error {
	for c := v.Scan(0); len(f.unlocated) > 0 && ctx.Err() == nil; {
		p, err := c.NextHeld()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		for p.Msgs.Len() > 0 {
			msg := p.Msgs.Next()
			symbol, hasSymbol := f.protocol.Symbol(msg)
			if code, _ := f.protocol.Locate(msg); hasSymbol && code != 0 {
				f.learn(code, symbol)
			}
		}
	}
	return ctx.Err()
}

func (f *filter) learn(code uint16, symbol fields.Symbol) {
	l := &f.locates[code]
	if l.known && l.symbol == symbol {
		return
	}
	hadOtherCode := f.symbols[symbol] && !f.unlocated[symbol]
	takesOver := l.known && (l.selected || f.symbols[symbol])
	f.relocated = f.relocated || hadOtherCode || takesOver
	*l = locate{symbol: symbol, known: true, selected: f.symbols[symbol]}
	delete(f.unlocated, symbol)
}

func (f *filter) selects(msg []byte) bool {
	hasType := len(f.types) == 0 || len(msg) > 0 && slices.Contains(f.types, msg[0])
	if len(f.symbols) == 0 {
		return hasType
	}
	selected, certain := f.bySymbol(msg)
	if hasType && !certain {
		f.undecided++
	}
	return hasType && selected
}

func (f *filter) bySymbol(msg []byte) (selected, certain bool) {
	symbol, hasSymbol := f.protocol.Symbol(msg)
	code, hasCode := f.protocol.Locate(msg)
	switch {
	case hasSymbol && code == 0:
		return f.symbols[symbol], true
	case hasSymbol:
		f.learn(code, symbol)
	case !hasCode:
		return false, f.protocol.Readable(msg)
	}
	l := &f.locates[code]
	isOfOther := code != 0 && len(f.unlocated) == 0
	return l.selected, l.known || isOfOther
}

func (f *filter) unlocatedNames() string {
	var names []string
	for symbol := range f.unlocated {
		names = append(names, symbol.String())
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
