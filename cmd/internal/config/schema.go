package config

import (
	"fmt"
	"path/filepath"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// A schema is the XML file in which a venue describes the messages of its SBE feed, as CME does. Recording needs none, but
// decoding and order books do. A schema comes from the key schema, or from the archive, where a capture or an import has
// stored it.
//
// The names of the files are in Channel.Schemas: in Config.Defaults, which also gets the flag --schema, and in each of
// Config.Channels. Config.Wrong turns an error into a fault of the key with the given path.

// Schemas reads and checks the schemas of Defaults. The error is of type Faults.
func (c *Config) Schemas() ([]store.Schema, error) {
	return c.readSchemas(&c.Defaults, "defaults.schema")
}

// SchemasFor returns the schemas that may decode a recording: those of --schema, and then those of the archive.
// If a stored schema is unusable, it calls note and does not fail, so the messages stay readable.
func (c *Config) SchemasFor(v *store.View, note func(string)) (schemas []*fields.Schema, err error) {
	given, err := c.Schemas()
	// A capture goes on without a faulty file. It reports that problem elsewhere, and may have stored the schema earlier.
	if err != nil && c.command != "capture" {
		return nil, err
	}
	stored, err := v.Schemas()
	if err != nil && v.Info().Properties().MayBeSBE { // Other feeds need no schema, so the error does not matter.
		note(fmt.Sprintf("%v: %v; run `moldtape verify`, and name the venue's file with --schema", v.Ref(), err))
	}
	for _, file := range append(given, stored...) {
		s, err := parseSchema(file.Content)
		if err != nil {
			note(fmt.Sprintf("%v: the stored schema %s is not used: %v", v.Ref(), file.Name, err))
			continue
		}
		schemas = append(schemas, s)
	}
	return schemas, nil
}

// ChannelSchemas is Schemas for Channels[i].
func (c *Config) ChannelSchemas(i int) ([]store.Schema, error) {
	return c.readSchemas(&c.Channels[i], channelPath(i, "schema"))
}

func (c *Config) readSchemas(channel *Channel, path string) (schemas []store.Schema, err error) {
	for _, name := range channel.Schemas {
		content, err := readFile(name, store.MaxSchema)
		if err != nil {
			return nil, c.Wrong(path, err)
		}
		if _, err := parseSchema(content); err != nil {
			return nil, c.Wrong(path, fmt.Errorf("%s: %w", name, err))
		}
		schemas = append(schemas, store.NewSchema(filepath.Base(name), content))
	}
	return schemas, nil
}

// parsedSchemas caches schemas by their content. Hundreds of channels may have the same one, and parsing it for each would
// take seconds.
var parsedSchemas, _ = lru.New[string, *fields.Schema](8)

func parseSchema(content []byte) (*fields.Schema, error) {
	if s, exists := parsedSchemas.Get(string(content)); exists {
		return s, nil
	}
	s, err := fields.ParseSchema(content)
	if err != nil {
		return nil, err
	}
	parsedSchemas.Add(string(content), s)
	return s, nil
}
