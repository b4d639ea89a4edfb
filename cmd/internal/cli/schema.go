package cli

import (
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// A feed in SBE, such as CME's, can be decoded only with the venue's XML schema. This file finds the schemas of a recording
// for the commands, and tells the user if they do not fit.

// noteUndecoded names the imported recordings that the schemas do not decode. The import says so at once, while the right
// schemas are still easy to get.
func (e *env) noteUndecoded(recordings []store.Summary) {
	for _, r := range recordings {
		_ = e.withRecording(r.Ref().Exact(), func(v *store.View) error { // The import has reported any fault of the archive.
			schemas, _ := e.schemasFor(v)
			protocol, _, err := inspect.Detect(v, schemas...)
			if protocol != nil && protocol.Problem != "" {
				e.notef("moldtape: %v: %s", v.Ref(), protocol.Problem)
			}
			return err
		})
	}
}

// schemasFor is config.SchemasFor with notes on stderr.
func (e *env) schemasFor(v *store.View) ([]*fields.Schema, error) {
	return e.cfg.SchemasFor(v, func(note string) { e.remarkf("moldtape: %s", note) })
}
