package store

// These limits and sizes are for the tests of the public surface.
const (
	MaxSealDelay = maxSealDelay
	TailOfOne    = tailOfOne
)

// SearchedRanges counts the ranges of segments among which a request searches.
func SearchedRanges(v *View) (n int) {
	v.locked(func(h *viewState) { n = len(h.places) })
	return n
}

// CachedForRequests counts the entries in the caches of tables and blocks.
func CachedForRequests(a *Archive) int {
	return a.views.env.blocks.Len() + a.views.env.flats.Len() + a.views.env.tables.Len()
}

// Failed is closed when Err is set.
func (a *Archive) Failed() <-chan struct{} { return a.writer.gate.Failed() }
