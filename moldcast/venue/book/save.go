package book

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// This file writes and reads checkpoints: the whole state of Books as bytes. With one, a reader gets the books at a time of
// day without applying all earlier messages. A checkpoint that cannot be loaded costs only time, so the format has no
// compatibility: another saveVersion is simply refused.
//
// All numbers are varints, and most are differences from the previous one. Each method of encoder has a counterpart in
// decoder, or in Load, that must read the same values in the same order.

// saveVersion must change with the format, and with every rule that changes a book.
const saveVersion = 11

var (
	errSaved   = errors.New("the saved books are damaged, or have another version or other definitions")
	tradeKinds = []TradeKind{Regular, Hidden, Auction, Broken, Corrected, Routed}
)

// Save returns the state of all books, without Checks. Config.Keep must be nil. Each book follows its
// symbol and its length, so that Load can skip those that its own Config.Keep excludes.
func (bs *Books) Save() []byte {
	var e encoder
	e.uint(saveVersion)
	if bs.cme != nil {
		e.text(string(bs.cme.channel.Save(bs.cfg.Protocol.SchemaNames())))
	}
	e.day(bs.day)
	e.listings(bs)
	// These two tables map the IDs of orders and trades to their symbols. They have the form of orders, but no levels.
	e.orders(&bs.owners.ofOrder, new(Levels))
	e.orders(&bs.owners.ofTrade, new(Levels))
	const booksPerTask = 64
	tasks := ordered.Queue[[]byte]{Workers: bs.cfg.Workers}
	for some := range slices.Chunk(bs.All(), booksPerTask) {
		tasks.Go(func() []byte { return saveBooks(some) })
	}
	parts := [][]byte{e}
	for tasks.Len() > 0 {
		parts = append(parts, tasks.Next())
	}
	return slices.Concat(parts...)
}

func saveBooks(books []*Book) []byte {
	var e, part encoder
	for _, b := range books {
		part = part[:0]
		part.book(b)
		e.text(b.Symbol)
		e.uint(uint64(len(part)))
		e = append(e, part...)
	}
	return e
}

// Load returns the books that cfg.Keep selects from the result of Save.
func Load(cfg Config, saved []byte) (*Books, error) {
	bs, d := New(cfg), decoder{rest: saved}
	if d.uint() != saveVersion {
		return nil, errSaved
	}
	if bs.cme != nil && !bs.cme.channel.Load(d.bytes(), cfg.Protocol.SchemaNames()) {
		return nil, errSaved
	}
	bs.day = d.day()
	// The next two loops read what encoder.listings has written. The keys get their slots again, in the same order.
	for range d.count() {
		bs.slotOfKey(d.uint())
	}
	for stock := d.uint(); stock != 0; stock = d.uint() {
		slot := bs.grow(int(min(d.uint(), MaxBooks)))
		l := &bs.listings[slot]
		l.symbol = stock
		l.target = bs.open(string(d.bytes())).target()
	}
	d.orders(&bs.owners.ofOrder, new(Levels))
	d.orders(&bs.owners.ofTrade, new(Levels))
	for len(d.rest) > 0 {
		b := bs.open(string(d.bytes()))
		part := decoder{rest: d.bytes()}
		if b == nil { // The symbol is not kept.
			continue
		}
		part.book(b)
		d.failed = d.failed || part.failed
		bs.orders += b.orders.count
		if cfg.Protocol == fields.DEEP { // It has no orders, so its levels and pending changes count against their limit.
			bs.orders += b.Len() + len(b.pending)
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

func (e *encoder) bool(v bool) {
	if v {
		e.uint(1)
	} else {
		e.uint(0)
	}
}

func (e *encoder) day(d day) {
	e.text(d.fault)
	e.uint(uint64(d.lastLoss), uint64(d.released), uint64(d.halts))
	e.bool(d.mayHaveWholeBook)
	e.bool(d.isOpen)
	e.bool(d.hasIgnoredHalt)
	e.bool(d.isCleared)
	e.messages(d.events)
}

func (e *encoder) messages(list [][]byte) {
	e.uint(uint64(len(list)))
	for _, m := range list {
		e.text(string(m))
	}
}

// listings writes the keys (the venue's numbers for its symbols), and then the symbol of each slot, which is the index of a
// key in bs.listings. That list ends with a 0, which is no symbol.
func (e *encoder) listings(bs *Books) {
	e.uint(uint64(len(bs.keys)))
	e.uint(bs.keys...)
	for slot, l := range bs.listings {
		if l.book != nil {
			e.uint(l.symbol, uint64(slot))
			e.text(l.book.Symbol)
		}
	}
	e.uint(0)
}

func (e *encoder) book(b *Book) {
	e.uint(uint64(b.Seq), uint64(b.Time), uint64(b.halts), uint64(b.tradingSeq), uint64(b.operationalSeq), uint64(b.unit))
	e.text(b.Fault)
	e.bool(b.isCleared)
	e.uint(uint64(b.number))
	e.messages(b.notices[:])
	e.levels(&b.Levels)
	e.levels(&b.Implied)
	e.messages(b.unknown[:])
	e.uint(uint64(len(b.pending)))
	for _, c := range b.pending {
		e.uint(uint64(c.Side), uint64(c.Price), c.Size)
	}
	trades := b.Trades()
	e.uint(uint64(len(trades)))
	for _, t := range trades {
		e.uint(uint64(b.Seq-t.Seq), uint64(b.Time-moldcast.StampOf(t.Time)), uint64(t.Price), t.Size, t.ID)
		e.uint(uint64(slices.Index(tradeKinds, t.Kind)))
		e.text(string(t.Aggressor))
		e.text(string(t.Conditions))
	}
	e.orders(&b.orders, &b.Levels)
}

// levels writes each side from its worst price on. A difference of prices is split into whole steps, which are few, and a
// remainder, which is nearly always 0.
func (e *encoder) levels(both *Levels) {
	for side := range Ask + 1 {
		levels := both.Top(side, allLevels)
		e.uint(uint64(len(levels)))
		var previous Price
		for _, l := range slices.Backward(levels) {
			e.int(int64((l.Price - previous) / priceStep))
			e.int(int64((l.Price - previous) % priceStep))
			e.uint(l.Size)
			previous = l.Price
		}
	}
}

// orders writes the open orders, which take most of the space. So they are sorted by reference, and each has only its
// differences from the previous order, and the bits in which its price differs from the best. One bit marks an order that
// has a time or a firm.
func (e *encoder) orders(t *orders, levels *Levels) {
	refs := make([]uint64, 0, t.count)
	for _, slot := range t.slots {
		if slot.isUsed() {
			refs = append(refs, slot.ref)
		}
	}
	slices.Sort(refs)
	e.uint(uint64(len(refs)))
	var previous entry
	for _, ref := range refs {
		slot := t.find(ref)
		o, from := t.at(slot), t.slots[slot].origin
		firm, hasFirm := t.firms[ref]
		hasMore := hasFirm || from.time != 0
		shares := uint64(o.shares) << 1
		if hasMore {
			shares |= 1
		}
		price := pack(o.price) ^ pack(levels.Best(o.side).Price)
		e.uint(ref-previous.ref, price<<1|uint64(o.side), shares)
		e.int(int64(int32(from.seq - previous.origin.seq)))
		if hasMore {
			e.int(int64(from.time - previous.origin.time))
			e.int(int64(int32(from.number - previous.origin.number)))
			e.text(strings.TrimRight(string(firm[:]), "\x00"))
		}
		previous = t.slots[slot]
	}
}

func (e *encoder) int(n int64) { *e = binary.AppendVarint(*e, n) }

// finePart is the bit at which a packed price has its remainder below priceStep. The whole steps lie in the lower bits.
const finePart = 46

// pack makes a usual price a short number, because it has only whole steps.
func pack(p Price) uint64   { return uint64(p%priceStep)<<finePart | uint64(p/priceStep) }
func unpack(n uint64) Price { return Price(n%(1<<finePart))*priceStep + Price(n>>finePart) }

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

// int reads a signed number. It reverses the zigzag encoding of binary.AppendVarint.
func (d *decoder) int() int64 {
	n := d.uint()
	return int64(n>>1) ^ -int64(n&1)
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

func (d *decoder) messages() (list [][]byte) {
	for range d.count() {
		list = append(list, bytes.Clone(d.bytes()))
	}
	return list
}

func (d *decoder) day() day {
	return day{
		fault: string(d.bytes()), lastLoss: moldcast.Seq(d.uint()), released: halts(d.uint()), halts: halts(d.uint()),
		mayHaveWholeBook: d.uint() == 1, isOpen: d.uint() == 1, hasIgnoredHalt: d.uint() == 1, isCleared: d.uint() == 1,
		events: d.messages(),
	}
}

func (d *decoder) book(b *Book) {
	b.Seq = moldcast.Seq(d.uint())
	b.Time = moldcast.Stamp(d.uint())
	b.halts = halts(d.uint())
	b.tradingSeq = moldcast.Seq(d.uint())
	b.operationalSeq = moldcast.Seq(d.uint())
	b.unit = Price(d.uint())
	b.Fault = string(d.bytes())
	b.isCleared = d.uint() == 1
	b.number = uint32(d.uint())
	copy(b.notices[:], d.messages())
	d.levels(&b.Levels)
	d.levels(&b.Implied)
	copy(b.unknown[:], d.messages())
	for range d.count() {
		b.pending = append(b.pending, Change{Side(d.uint() & 1), Level{Price(d.uint()), d.uint()}})
	}
	for range d.count() {
		b.addTrade(Trade{
			Symbol: b.Symbol, Seq: b.Seq - moldcast.Seq(d.uint()), Time: (b.Time - moldcast.Stamp(d.uint())).Time().UTC(),
			Price: Price(d.uint()), Size: d.uint(), ID: d.uint(), Kind: tradeKinds[d.uint()%uint64(len(tradeKinds))],
			Aggressor: Direction(d.bytes()), Conditions: Conditions(d.bytes()),
		})
	}
	d.orders(&b.orders, &b.Levels)
}

func (d *decoder) levels(both *Levels) {
	for side := range Ask + 1 {
		var price Price
		for range d.count() {
			price += Price(d.int()) * priceStep
			price += Price(d.int())
			both.Set(side, Level{price, d.uint()})
		}
	}
}

func (d *decoder) orders(t *orders, levels *Levels) {
	count := min(d.count(), maxOrders)
	t.resize(max(minSlots, 1<<bits.Len(uint(count*8/5)))) // The table grows when it is 5/8 full, so this size suffices.
	var o order
	var previous origin
	for range count {
		o.ref += d.uint()
		priceAndSide := d.uint()
		o.side = Side(priceAndSide & 1)
		o.price = unpack(priceAndSide>>1 ^ pack(levels.Best(o.side).Price))
		sharesAndMore := d.uint()
		o.shares = uint32(sharesAndMore >> 1)
		from := origin{seq: previous.seq + uint32(d.int())}
		var firm []byte
		if hasMore := sharesAndMore&1 != 0; hasMore {
			from.time = previous.time + moldcast.Stamp(d.int())
			from.number = previous.number + uint32(d.int())
			firm = d.bytes()
		}
		t.setOriginAndFirm(t.find(o.ref), o.ref, from, firm)
		t.put(o)
		previous = from
	}
}
