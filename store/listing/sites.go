package listing

import (
	"cmp"

	"github.com/moldtape/moldtape/store"
)

// This file translates the names of sites between an archive and a list. Each witness (what one site has observed of a
// recording) names the site whose clock has measured its times. The stored names are relative to the archive, so a list
// replaces them with names that mean the same everywhere:
//
//	whose times        stored in archive A  in a list
//	those of A         store.ThisSite       "A"
//	an unknown site's  ""                   "A/other"
//	those of B         "B"                  "B"
//
// Otherwise A could get its own times back from B as those of a peer, and use them to cover its own outage.

// unnamedSuffix follows the ID of an archive in the name for the times that it has from an unknown site.
const unnamedSuffix = "/other"

// SiteOf returns the Witness.Site under which a directory lists its own times.
func SiteOf(a *store.Archive) string {
	id, _ := a.ID() // Verify reports a damaged ID. In a bucket, each part has the ID of its node.
	return cmp.Or(id, "unknown")
}

// listedAs returns a witness that a site has stored, with the names for a list.
func listedAs(site string, w store.Witness) store.Witness {
	w.Source = "" // The name of a repair's source means nothing at another site.
	switch w.Site {
	case store.ThisSite:
		w.Site = site
	case "":
		w.Site = site + unnamedSuffix
	}
	if w.Offset != nil { // An offset is relative to the clock of Base, and an empty Base means the storing site.
		w.Base = cmp.Or(w.Base, site)
	}
	return w
}

// StoredAs is the reverse of listedAs. It returns a witness from a list, with the names under which a site stores it.
func StoredAs(site string, w store.Witness) store.Witness {
	switch w.Site {
	case site:
		w.Site = store.ThisSite
	case site + unnamedSuffix:
		w.Site = ""
	}
	if w.Base == site {
		w.Base = ""
	}
	return w
}
