package cli

import (
	"cmp"
	"io"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// configFeeds is "moldtape config feeds". It lists the built-in framings and those of the configuration file. A framing
// says how a feed numbers and packs its messages.
func configFeeds(e *env) error {
	var feeds []feed.Properties
	for _, f := range slices.Concat(feed.All, e.cfg.Feeds) {
		p := f.Properties()
		if spec, isSpec := f.(*feed.FramingSpec); isSpec { // This framing is described by keys, and not by code.
			p.Spec = spec.Keys()
		}
		feeds = append(feeds, p)
	}
	return e.printResult(feeds, func(w io.Writer) {
		t := term.NewTable(w, "FEED", "COUNTS", "FRAMING")
		for _, f := range feeds {
			t.Row(f.Name, f.Counts, cmp.Or(f.Spec, "-"))
		}
		t.Flush()
	})
}
