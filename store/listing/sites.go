package listing

import (
	"cmp"

	"github.com/moldtape/moldtape/store"
)

// An archive stores its own times and those of an unknown site without an ID. A list gives both a name that holds in each archive.
// So no site can get its own times back as those of a peer, and use them to cover its outage.

const unnamedSuffix = "/other"

// SiteOf returns the Witness.Site under which a directory lists its own times.
func SiteOf(a *store.Archive) string {
	id, _ := a.ID() // Verify reports a damaged ID. In a bucket, each part has the ID of its node.
	return cmp.Or(id, "unknown")
}

// listedAs returns a witness that a site has stored, with the names for a list.
func listedAs(site string, w store.Witness) store.Witness {
	w.Source = ""
	switch w.Site {
	case store.ThisSite:
		w.Site = site
	case "":
		w.Site = site + unnamedSuffix
	}
	if w.Offset != nil {
		w.Base = cmp.Or(w.Base, site)
	}
	return w
}

// StoredAs returns a relayed witness with the names under which a site stores it.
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
