package cli

import (
	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// noteMisfits says which recordings the schemas do not decode, while the right ones are easy to get.
func (e *env) noteMisfits(recordings []store.Summary) {
	for _, r := range recordings {
		_ = e.withView(r.Ref().String(), func(v *store.View) error { // The import has reported any fault of the archive.
			schemas, _ := e.schemasFor(v)
			protocol, _, err := inspect.Detect(v, schemas...)
			if protocol != nil && protocol.Problem != "" {
				e.notef("moldtape: %v: %s", v.Ref(), protocol.Problem)
			}
			return err
		})
	}
}

// schemasFor returns the schemas that may decode a recording: those of --schema, and then those
// of the archive. A stored one that is unusable gives only a note, so the messages stay readable.
func (e *env) schemasFor(v *store.View) (schemas []*fields.Schema, err error) {
	given, err := e.cfg.Schemas()
	if err != nil {
		return nil, err
	}
	stored, err := store.Schemas(v)
	if err != nil && v.Info().Properties().MayBeSBE {
		e.notef("moldtape: %v: %v; run `moldtape verify`, and name the venue's file with --schema", v.Ref(), err)
	}
	for _, file := range append(given, stored...) {
		s, err := fields.ParseSchema(file.Content)
		if err != nil {
			e.notef("moldtape: %v: the stored schema %s is not used: %v", v.Ref(), file.Name, err)
			continue
		}
		schemas = append(schemas, s)
	}
	return schemas, nil
}
