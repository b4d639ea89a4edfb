package cli

import (
	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/store"
)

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
