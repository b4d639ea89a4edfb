package ordered

import "slices"

// Runs divides items where their key changes.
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
