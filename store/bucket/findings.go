package bucket

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"weak"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// The faults that were found by reading a recording are an object beside its segments. Each
// change is a new object with a higher number, so nobody needs the permission to delete.
const foundPrefix = "found-"

var foundPattern = regexp.MustCompile(`^(.+)/found-(\d{12})\.json$`)

// numberedObject is an object with findings.
type numberedObject struct {
	object s3.Object
	number uint64
}

// lastFindings has the newest findings in the directory of each part.
type lastFindings map[string]numberedObject

func findingsIn(l listing) lastFindings {
	last := lastFindings{}
	for key, versions := range l {
		if m := foundPattern.FindStringSubmatch(key); m != nil {
			number, _ := strconv.ParseUint(m[2], 10, 64) // The pattern limits the digits.
			if number > last[m[1]].number {
				last[m[1]] = numberedObject{versions[0], number}
			}
		}
	}
	return last
}

// of returns the findings that count for a recording, or the zero value.
func (l lastFindings) of(parts []*part) (last numberedObject) {
	for _, p := range parts {
		if l[p.dir].number > last.number {
			last = l[p.dir]
		}
	}
	return last
}

// StoreFindings stores nothing about one node alone, because another may have the same messages.
func (c *catalog) StoreFindings(v *store.View, faults []store.Fault) error {
	parts := c.partsOf(v)
	if parts == nil || c.only != "" {
		return nil
	}
	existing := listing{}
	for _, p := range parts {
		l, err := c.bucket.List(c.client.ctx, p.dir+"/"+foundPrefix)
		if err != nil {
			return err
		}
		maps.Copy(existing, l)
	}
	key := fmt.Sprintf("%s/%s%012d.json", parts[0].dir, foundPrefix, findingsIn(existing).of(parts).number+1)
	content, _ := json.Marshal(history.Found{Faults: faults}) // These values can be encoded.
	return c.bucket.Create(c.client.ctx, key, append(history.WithChecksum(content), '\n'))
}

// showFindings applies the stored findings that are new to a View.
func (c *catalog) showFindings(l listing) error {
	if c.only != "" {
		return nil
	}
	all := findingsIn(l)
	for _, v := range c.archive.Views() {
		shown := c.shownOf(v)
		last := all.of(shown.parts).object
		if last == shown.findings {
			continue
		}
		faults, err := c.readFindings(last)
		if err != nil {
			return err
		}
		for i := range faults {
			faults[i].Session = v.Ref().String() // The number of the take may have changed.
		}
		c.loader.SetFindings(v, faults)
		shown.findings = last
		c.shown.Store(weak.Make(v), shown)
	}
	return nil
}

// readFindings returns nothing for a damaged object. The next verification finds the faults again.
func (c *catalog) readFindings(o s3.Object) ([]store.Fault, error) {
	if o.Size == 0 || o.Size > maxSmallObject {
		return nil, nil
	}
	content, err := readLines(c.client.ctx, c.bucket, o)
	var found history.Found
	if err != nil || !history.Intact(bytes.TrimSpace(content)) || json.Unmarshal(content, &found) != nil {
		return nil, err
	}
	return found.Faults, nil
}
