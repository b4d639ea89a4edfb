package store_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

// storeSchemas stores one schema for each name. Its content is not valid UTF-8.
func storeSchemas(a *store.Archive, channel, feed string, names ...string) {
	var schemas []store.Schema
	for _, name := range names {
		schemas = append(schemas, store.NewSchema(name, []byte("\xe9"+name)))
	}
	Check(a.StoreSchemas(channel, feed, schemas))
}

// schemasOfDay1 returns the contents of its schemas, as a new process reads them.
func schemasOfDay1(d *Disk) (contents []string, err error) {
	a := d.Reader()
	defer a.Close()
	schemas, err := Must(a.LoadOne(Day1, store.FilesOnly)).Schemas()
	for _, s := range schemas {
		contents = append(contents, strings.TrimPrefix(string(s.Content), "\xe9"))
	}
	return contents, err
}

func TestSchemasOfTheChannelComeFirstAndTheLastGivenOneLeads(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 100)
	storeSchemas(a, "itch", moldcast.DefaultFeed, "right", "old", "right")
	storeSchemas(a, "other", moldcast.DefaultFeed, "neighbour", "old")
	storeSchemas(a, "itch", "memx", "foreign")
	Equal(t, "after a crash", Must(schemasOfDay1(d.Crash(0))), []string{"right", "old", "neighbour"})

	log := d.Read(disk.AuditFile)
	storeSchemas(a, "itch", moldcast.DefaultFeed, "right", "old")
	Equal(t, "a restart writes nothing", bytes.Equal(log, d.Read(disk.AuditFile)), true)

	storeSchemas(a, "itch", moldcast.DefaultFeed, "wrong")
	Equal(t, "after a mistake", Must(schemasOfDay1(d)), []string{"wrong", "right", "old", "neighbour"})
	storeSchemas(a, "itch", moldcast.DefaultFeed, "right")
	Equal(t, "after its correction", Must(schemasOfDay1(d)), []string{"right", "wrong", "old", "neighbour"})
	Equal(t, "faults", len(d.Verify().Faults), 0)
}

func TestDamagedSchemaIsReportedAndStoredAgain(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	AddSegment(a, Day1, 1, 100)
	storeSchemas(a, "itch", moldcast.DefaultFeed, "intact")
	storeSchemas(a, "itch", moldcast.DefaultFeed, "spoilt")
	at := bytes.LastIndex(d.Read(disk.AuditFile), []byte(`"schema":"`))
	AddSegment(a, Day1, 100, 200)
	d.Flip(disk.AuditFile, 8*(at+30))
	Check(a.Close())
	contents, err := schemasOfDay1(d)
	Equal(t, "schemas", contents, []string{"intact"})
	Equal(t, "has an error", err != nil, true)

	a = d.Writer()
	defer a.Close()
	storeSchemas(a, "itch", moldcast.DefaultFeed, "spoilt")
	contents, _ = schemasOfDay1(d)
	Equal(t, "stored again", contents, []string{"spoilt", "intact"})
}

func TestChannelsShareOneCopyOfASchemaAndKeepTheirPreference(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 100)
	for _, channel := range []string{"first", "itch", "third", "itch"} {
		storeSchemas(a, channel, moldcast.DefaultFeed, "shared")
	}
	Equal(t, "lines", bytes.Count(d.Read(disk.AuditFile), []byte(`"event":"schema"`)), 3)
	Equal(t, "copies", bytes.Count(d.Read(disk.AuditFile), []byte(`"schema":"`)), 1)
	storeSchemas(a, "first", moldcast.DefaultFeed, "newer")
	Equal(t, "schemas", Must(schemasOfDay1(d)), []string{"shared", "newer"})
}
