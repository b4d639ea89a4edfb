package httpd

import (
	"slices"

	"github.com/moldtape/moldtape/store"
)

// A listClass says why a list shows a recording. An archive may have tens of thousands of recordings, so /status and
// the console list only the newest ones. Among the newest n of all, sound recordings would soon hide an older
// fault or hold. So a list keeps the newest n of each class.
type listClass int

const (
	classOrdinary listClass = iota
	classLive               // still being written
	classHeld               // under a legal hold, which forbids deletion
	classFlawed             // incomplete or unverified
	classPruned             // deleted by retention; these are only counted, and never listed
)

func classOf(isPruned bool, verdict store.Verdict, state store.State) listClass {
	switch {
	case isPruned:
		return classPruned
	case !verdict.Sound():
		return classFlawed
	case state == store.Live:
		return classLive
	}
	return classOrdinary
}

// Omitted counts the recordings that a list leaves out.
type Omitted struct {
	Pruned int `json:"pruned"`
	Older  int `json:"older"`
	Flawed int `json:"flawed"` // the part of Older that is incomplete or unverified
}

// shorten returns a copy of list with only the last n recordings of each class. It counts the others in omitted.
// The list must have the oldest recording first.
func shorten[T any](list []T, n int, classOf func(T) listClass, omitted *Omitted) []T {
	kept := []T{}
	counts := map[listClass]int{}
	for _, recording := range slices.Backward(list) {
		class := classOf(recording)
		counts[class]++
		switch {
		case class == classPruned:
			omitted.Pruned++
		case counts[class] > n:
			omitted.Older++
		default:
			kept = append(kept, recording)
		}
	}
	omitted.Flawed += max(0, counts[classFlawed]-n)
	slices.Reverse(kept)
	return kept
}
