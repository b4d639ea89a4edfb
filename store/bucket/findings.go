package bucket

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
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

// storeFindings stores nothing about one node alone, because another may have the same messages.
func (c *backend) storeFindings(v *store.View, found *history.Found) error {
	parts := c.partsOf(v)
	if parts == nil || c.onlyNode != "" {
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
	content, _ := json.Marshal(found) // These values can be encoded.
	if err := c.bucket.Create(c.client.ctx, key, append(history.WithChecksum(content), '\n')); err != nil {
		return err
	}
	v.Replace(func(s store.Sealed) store.Sealed {
		s.Found = found.Faults
		s.FoundAt = moldcast.StampOf(v.Archive().Now())
		return s
	})
	return nil
}

// addFindings reads the findings of a recording. A damaged object has none, so the next
// verification stores them again.
func (c *backend) addFindings(s *store.Sealed, ref store.Ref, o s3.Object) error {
	if o.Size == 0 || c.onlyNode != "" {
		return nil
	}
	content, err := readLines(c.client.ctx, c.bucket, o)
	var found history.Found
	if history.Intact(bytes.TrimSpace(content)) && json.Unmarshal(content, &found) == nil {
		s.Found = withSession(found.Faults, ref.String())
		s.FoundAt = moldcast.Stamp(o.Stored)
	}
	return err
}
