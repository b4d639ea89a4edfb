package bucket

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// AuditCopies lists the pieces of the audit log of the directory a that source has, if that is a bucket.
func AuditCopies(a, source *store.Archive) (copies []history.Copy, err error) {
	url := source.Dir()
	if !IsURL(url) {
		return nil, nil
	}
	node, err := a.ID()
	if err != nil {
		return nil, err
	}
	c := clientOf(source)
	b, err := c.bucket(strings.TrimSuffix(strings.TrimSuffix(url, "/"), "/"+node))
	if err != nil {
		return nil, err
	}
	l, err := b.List(c.ctx, node+"/"+auditPrefix)
	for _, s := range spansOf(l) {
		open := func() (vfs.File, error) {
			content, err := b.Open(c.ctx, s.object)
			return objectFile{content: content}, err
		}
		copies = append(copies, history.Copy{Name: b.URL(s.object.Key), Offset: s.offset, End: s.end(), Open: open})
	}
	return copies, err
}
