package book

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// saveVersion must change with the format, and with every rule that changes a book.
const saveVersion = 1

var (
	errSaved   = errors.New("the saved books are damaged or have another version")
	tradeKinds = []TradeKind{Regular, Hidden, Auction, Broken}
)

// Save returns the state of all books, without Checks. Each book follows its
// symbol and its length, so that Load can skip those of other shards.
func (bs *Books) Save() []byte {
	var e, part encoder
	e.uint(saveVersion, uint64(bs.Clock))
	e.text(bs.fault)
	for locate, l := range bs.listings {
		if l.stock != (stock{}) {
			e.uint(uint64(locate)+1, be.Uint64(l.stock[:]))
		}
	}
	e.uint(0)
	for _, b := range bs.All() {
		part = part[:0]
		part.book(b)
		e.text(b.Symbol)
		e.text(string(part))
	}
	return e
}

// Load returns the books of a shard from the result of Save.
func Load(cfg Config, saved []byte) (*Books, error) {
	bs, d := New(cfg), decoder{rest: saved}
	if d.uint() != saveVersion {
		return nil, errSaved
	}
	bs.Clock = moldcast.Stamp(d.uint())
	bs.fault = string(d.bytes())
	for locate := d.uint(); locate > 0; locate = d.uint() {
		l := bs.listing(uint16(locate - 1))
		be.PutUint64(l.stock[:], d.uint())
		l.book = bs.open(l.stock.String())
	}
	for len(d.rest) > 0 {
		if b, part := bs.open(string(d.bytes())), (decoder{rest: d.bytes()}); b != nil {
			part.book(b)
			d.failed = d.failed || part.failed
			bs.orders += len(b.orders)
			if cfg.Protocol == DEEP {
				bs.orders += b.Len()
			}
		}
	}
	if d.failed {
		return nil, errSaved
	}
	return bs, nil
}

// An encoder appends varints. Differences may wrap around, and do so again in the decoder.
type encoder []byte

func (e *encoder) uint(values ...uint64) {
	for _, v := range values {
		*e = binary.AppendUvarint(*e, v)
	}
}

func (e *encoder) text(s string) {
	e.uint(uint64(len(s)))
	*e = append(*e, s...)
}

func (e *encoder) book(b *Book) {
	var halted uint64
	if b.halted {
		halted = 1
	}
	e.uint(uint64(b.Seq), uint64(b.Time), halted)
	e.text(b.Fault)
	for _, levels := range b.sides {
		e.uint(uint64(len(levels)))
		for _, l := range levels {
			e.uint(uint64(l.Price), l.Size)
		}
	}
	e.uint(uint64(len(b.pending)))
	for _, c := range b.pending {
		e.uint(uint64(c.Side), uint64(c.Price), c.Size)
	}
	e.uint(uint64(len(b.Trades)))
	for _, t := range b.Trades {
		e.uint(uint64(b.Seq-t.Seq), uint64(b.Time-moldcast.StampOf(t.Time)), uint64(t.Price), t.Size, t.ID)
		e.uint(uint64(slices.Index(tradeKinds, t.Kind)))
	}
	// Orders take most of the space. So each has only the step from the previous
	// reference, and the position of its level instead of a price.
	e.uint(uint64(len(b.orders)))
	var previous uint64
	for _, ref := range slices.Sorted(maps.Keys(b.orders)) {
		o := b.orders[ref]
		level, _ := b.find(o.side, Price(o.price))
		e.uint(ref-previous, uint64(level)<<1|uint64(o.side), uint64(o.shares))
		previous = ref
	}
}

// A decoder returns zeros after its first failure.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) fail() { d.rest, d.failed = nil, true }

func (d *decoder) uint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// count reads the length of a list, whose elements have at least one byte.
func (d *decoder) count() int {
	n := d.uint()
	if n > uint64(len(d.rest)) {
		d.fail()
		return 0
	}
	return int(n)
}

func (d *decoder) bytes() (b []byte) {
	n := d.count()
	b, d.rest = d.rest[:n], d.rest[n:]
	return b
}

func (d *decoder) book(b *Book) {
	b.Seq = moldcast.Seq(d.uint())
	b.Time = moldcast.Stamp(d.uint())
	b.halted = d.uint() == 1
	b.Fault = string(d.bytes())
	for side := range b.sides {
		for range d.count() {
			b.sides[side] = append(b.sides[side], Level{Price(d.uint()), d.uint()})
		}
	}
	for range d.count() {
		b.pending = append(b.pending, Change{Side(d.uint() & 1), Level{Price(d.uint()), d.uint()}})
	}
	for range d.count() {
		b.Trades = append(b.Trades, Trade{
			Symbol: b.Symbol, Seq: b.Seq - moldcast.Seq(d.uint()), Time: (b.Time - moldcast.Stamp(d.uint())).Time().UTC(),
			Price: Price(d.uint()), Size: d.uint(), ID: d.uint(), Kind: tradeKinds[d.uint()%uint64(len(tradeKinds))],
		})
	}
	var ref uint64
	for range d.count() {
		ref += d.uint()
		place, shares := d.uint(), d.uint()
		side, level := Side(place&1), place>>1
		if level >= uint64(len(b.sides[side])) {
			d.fail()
			return
		}
		b.orders[ref] = order{price: uint32(b.sides[side][level].Price), shares: uint32(shares), side: side}
	}
}
