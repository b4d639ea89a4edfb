package merge

import (
	"hash/maphash"

	"github.com/moldtape/moldtape/moldcast"
)

// This file keeps the packets that fit no take. Each decision about a restart is a guess, and a wrong one must lose nothing. So
// such a packet is stored as a stray, beside the take with which it was compared.

var straySeed = maphash.MakeSeed()

// recentStrays has hashes of the newest strays of a take, so that the copy of another line is not kept again.
type recentStrays [1024]uint64

// add reports whether a stray is new.
func (r *recentStrays) add(first moldcast.Seq, m moldcast.Messages) bool {
	hash := maphash.Bytes(straySeed, m.Framed()) + uint64(first)
	slot := &r[hash%uint64(len(r))]
	isNew := *slot != hash
	*slot = hash
	return isNew
}

// Refuse keeps all messages of a packet as strays.
func (t *Take) Refuse(p *Packet) { t.refuse(p, p.Msgs) }

// refuse keeps the first messages m of a packet as strays.
func (t *Take) refuse(p *Packet, m moldcast.Messages) {
	t.channel.File = p.File
	t.Writer.Refuse(p)
	if t.strays == nil {
		t.strays = new(recentStrays)
	}
	if t.strays.add(p.First, m) {
		t.channel.Counters.Strays += uint64(m.Len())
		t.Writer.AddControl(p.control(moldcast.Stray, p.First, m.Framed()))
	}
}

// Holds reports whether all messages of p are known to be stored in t.
func (t *Take) Holds(p *Packet) bool {
	first := t.Number(p.First)
	return t.Compare(p) == Same && t.FirstNew(moldcast.Range{First: first, Next: first + moldcast.Seq(p.Msgs.Len())}) == 0
}
