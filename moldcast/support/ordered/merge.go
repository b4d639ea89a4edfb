package ordered

import "slices"

// Reinsert moves the first item of a list to its place among the others, which must be sorted.
// A merge calls it after it has advanced its earliest source.
func Reinsert[T any](list []T, compare func(a, b T) int) {
	first := list[0]
	place, _ := slices.BinarySearchFunc(list[1:], first, compare)
	copy(list, list[1:place+1])
	list[place] = first
}
