package history_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
)

// copiesOf returns one copy for each part of a log.
func copiesOf(parts ...[]byte) (copies []history.Copy) {
	var offset int64
	for _, part := range parts {
		d := NewDir()
		WriteFile(d, name, part)
		copies = append(copies, history.Copy{Offset: offset, End: offset + int64(len(part)), Open: d.Opener(name)})
		offset += int64(len(part))
	}
	return copies
}

func restore(d disk.Dir, copies ...[]history.Copy) []history.Restored {
	return Must(history.Restore(d, name, func() []history.Copy { return slices.Concat(copies...) }))
}

func TestAnyDamageIsRestoredButOnlyFromACopy(t *testing.T) {
	_, lines := logOf("a", "b", "c", "d", "e", "f", "g", "h", "i", "j")
	_, foreign := logOf("z", "b", "c", "d", "e", "f", "g", "h", "i", "j")
	log := slices.Concat(lines...)
	random := envtest.Rand(58, 0)
	for range envtest.Size(5000, 500) {
		damaged := slices.Clone(log)
		for range 1 + random.IntN(2) {
			at := random.IntN(len(log) - 1)
			switch random.IntN(4) {
			case 0:
				clear(damaged[at&^511 : min(at|511+1, len(log))])
			case 1:
				damaged[at] = '\n'
			case 2:
				damaged[max(0, bytes.LastIndexByte(log[:at], '\n'))] ^= 1
			default:
				damaged[at] ^= 3
			}
		}
		d := NewDir()
		WriteFile(d, name, damaged)
		Equal(t, "from another log", restore(d, copiesOf(slices.Concat(foreign...)), copiesOf(damaged)), nil)
		restore(d, copiesOf(foreign...), copiesOf(lines...))
		Equal(t, "log", string(ReadFile(d, name)), string(log))
	}
}

func TestALineWithAnotherHashIsNoCopy(t *testing.T) {
	d, l := logOf("a", "b", "c")
	_, fork := logOf("a", "x", "c")
	WriteFile(d, name, slices.Concat(l[0], Flipped(l[1], 99), l[2]))
	Equal(t, "restored", restore(d, copiesOf(fork...)), nil)
}

func TestALineThatWasAppendedAfterTheDamageBecomesAKnownBreak(t *testing.T) {
	d, l := logOf("a", "b")
	WriteFile(d, name, slices.Concat(l[0], Flipped(l[1], 99)))
	Check(history.Append(d, name, entry("c")))
	restored := restore(d, copiesOf(l...))
	var c history.Chain
	Equal(t, "entries", read(d, &c), []string{"a", "b", "c"})
	Equal(t, "breaks", len(c.Breaks), 1)
	Equal(t, "ID of the break", c.Breaks[0].ID, restored[0].BreakID)
}
