package ordered

import "slices"

// Runs splits items into the longest runs of neighbours with an equal key. The runs share the memory of items.
func Runs[T any, K comparable](items []T, key func(T) K) (runs [][]T) {
	for len(items) > 0 {
		first := key(items[0])
		n := slices.IndexFunc(items, func(s T) bool { return key(s) != first })
		if n < 0 {
			n = len(items)
		}
		runs = append(runs, items[:n])
		items = items[n:]
	}
	return runs
}
