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

// Findings are the faults that only reading a recording shows, such as a damaged block. They are stored, so that later commands
// give the right verdict without reading everything again. A directory keeps them in the manifest. A bucket has no manifest, so
// they are an object beside the segments.
//
// Each change adds an object with a higher number, and only the highest one counts. So nobody needs the permission to delete or
// replace an object.
//
// The backend shows a bucket as an archive. It joins the copies that several nodes have uploaded (parts) into one recording, and
// c.views has a View of each recording. If c.onlyNode is set, it shows the copies of that node alone.

// foundPrefix begins the name of an object with findings.
const foundPrefix = "found-"

var foundPattern = regexp.MustCompile(`^(.+)/found-(\d{12})\.json$`)

// numberedObject is an object with findings.
type numberedObject struct {
	object s3.Object
	number uint64
}

// lastFindings has the newest findings in the directory of each part, which is one node's copy of a recording.
type lastFindings map[string]numberedObject

// findingsIn picks the findings from a listing, which has the versions of each key, oldest first.
func findingsIn(l listing) lastFindings {
	last := lastFindings{}
	for key, versions := range l {
		if m := foundPattern.FindStringSubmatch(key); m != nil {
			dir := m[1]
			number, _ := strconv.ParseUint(m[2], 10, 64) // The pattern limits the digits.
			if number > last[dir].number {
				last[dir] = numberedObject{versions[0], number}
			}
		}
	}
	return last
}

// of returns the newest findings in the directories of a recording, or the zero value. A recording has one part for each node
// that has uploaded it.
func (l lastFindings) of(parts []*part) (last numberedObject) {
	for _, p := range parts {
		if l[p.dir].number > last.number {
			last = l[p.dir]
		}
	}
	return last
}

// storeFindings replaces the findings of a recording. It stores nothing if only one node is shown, because findings concern the
// joined recording, and another node may have intact copies of the damaged messages.
func (c *backend) storeFindings(v *store.View, found *history.Found) error {
	parts := c.partsOf(v)
	isReplaced := parts == nil // A refresh has given the recording another View.
	if isReplaced || c.onlyNode != "" {
		return nil
	}
	existing := listing{} // It is listed afresh, because another machine may have used the next number.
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
	c.views.SetFound(v, found.Faults)
	return nil
}

// addFindings reads the findings of a recording into s. A damaged object counts as empty, so the next verification stores the
// findings again.
func (c *backend) addFindings(s *store.Sealed, ref store.Ref, o s3.Object) error {
	hasFindings := o.Size != 0
	if !hasFindings || c.onlyNode != "" {
		return nil
	}
	content, err := readLines(c.client.ctx, c.bucket, o)
	var found history.Found
	if history.Intact(bytes.TrimSpace(content)) && json.Unmarshal(content, &found) == nil {
		s.Found = withSession(found.Faults, ref.String()) // The recording may have had another name when they were stored.
		s.FoundAt = moldcast.Stamp(o.Stored)
	}
	return err
}
