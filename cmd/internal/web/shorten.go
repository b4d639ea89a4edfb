package web

import "slices"

// A Class says why a list shows a recording.
type Class int

// Each class has places of its own, so sound recordings hide no fault.
const (
	Ordinary Class = iota
	Live
	Held
	Flawed
	Foreign // A stranger has sent it.
	Pruned  // It has no places.
)

// Omitted counts the recordings that a list leaves out.
type Omitted struct {
	Pruned int `json:"pruned"`
	Older  int `json:"older"`
	Flawed int `json:"flawed"` // the part of Older that is incomplete or unverified
}

// Shorten returns a copy of list with only the last n recordings of each class. It adds the others to omitted.
func Shorten[T any](list []T, n int, classOf func(T) Class, omitted *Omitted) []T {
	kept := []T{}
	counts := map[Class]int{}
	for _, recording := range slices.Backward(list) {
		class := classOf(recording)
		counts[class]++
		switch {
		case class == Pruned:
			omitted.Pruned++
		case counts[class] > n:
			omitted.Older++
		default:
			kept = append(kept, recording)
		}
	}
	omitted.Flawed += max(0, counts[Flawed]-n)
	slices.Reverse(kept)
	return kept
}
