package config

import (
	"fmt"
	"path/filepath"

	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/store"
)

// Schemas reads and checks the schemas of Defaults. The error is of type Faults.
func (c *Config) Schemas() ([]store.Schema, error) {
	return c.readSchemas(&c.Defaults, "defaults.schema")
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
		if _, err := fields.ParseSchema(content); err != nil {
			return nil, c.Wrong(path, fmt.Errorf("%s: %w", name, err))
		}
		schemas = append(schemas, store.NewSchema(filepath.Base(name), content))
	}
	return schemas, nil
}
