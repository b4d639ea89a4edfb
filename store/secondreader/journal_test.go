package secondreader

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
)

const slotSize = 131072

type journal struct {
	magic uint32
	runs  map[string][]record
}

func parseJournal(b []byte) journal {
	slot := newestSlot(b)
	j := journal{slot.u32(), map[string][]record{}}
	slot.u64() // This is the serial.
	synced := int(slot.u64())
	var names []string
	for len(slot) > 0 {
		length := slot.u8()
		if length&0x80 != 0 {
			slot.u64()
		}
		channel := slot.take(int(length & 0x7f))
		session := escape(slot.take(10))
		names = append(names, fmt.Sprintf("%s/%s@%d", channel, session, slot.u32()))
		slot.take(9 * 8)
	}
	at := 2 * slotSize
	records, _ := findRecords(b[at:], j.magic)
	for _, rec := range records {
		check(bytes.HasPrefix(b[at:], rec), "invalid bytes between the records of a journal")
		at += len(rec)
		if i := rec.run(); i < len(names) {
			j.runs[names[i]] = append(j.runs[names[i]], rec)
		}
	}
	check(at >= synced, "a journal lacks synced records")
	return j
}

// newestSlot returns the slot that counts, from its magic on.
func newestSlot(b []byte) (best cursor) {
	for slot := range slices.Chunk(b[:2*slotSize], slotSize) {
		size := be.Uint32(slot[4:])
		valid := size >= 28 && size <= slotSize && be.Uint32(slot) == crc(slot[4:size])
		if valid && (best == nil || be.Uint64(slot[12:]) > be.Uint64(best[4:])) {
			best = slot[8:size]
		}
	}
	return best
}

func escape(session []byte) string {
	var out []byte
	for _, c := range bytes.TrimRight(session, " ") {
		if c < '!' || c > '~' || c == '%' || c == '/' || c == '@' {
			out = fmt.Appendf(out, "%%%02X", c)
		} else {
			out = append(out, c)
		}
	}
	return cmp.Or(string(out), "%20")
}
