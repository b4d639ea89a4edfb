package cli

import (
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// dayArchives keeps the archives open during the repair of a date. That may have hundreds of
// recordings, and each newly opened archive reads its audit log again.
type dayArchives struct {
	env     *env
	readers map[string]*store.Archive // ours, and the sources
	writer  *store.Archive
}

func (d *dayArchives) read(name string) (*store.Archive, error) {
	if a := d.readers[name]; a != nil {
		return a, nil
	}
	a, err := bucket.Open(name, d.env.readOptions(nil))
	if err != nil {
		return nil, err
	}
	a.KeepLogInMemory()
	d.readers[name] = a
	return a, nil
}

func (d *dayArchives) write() (*store.Archive, error) {
	if d.writer != nil {
		return d.writer, nil
	}
	a, err := d.env.openBatch()
	if err != nil {
		return nil, err
	}
	a.KeepLogInMemory()
	d.writer = a
	return a, nil
}

// close lets the next calls open the archives again.
func (d *dayArchives) close() {
	for _, a := range d.readers {
		a.Close() // It was only read.
	}
	clear(d.readers)
	if d.writer != nil {
		d.writer.Close() // Each step has made its changes durable, or has reported its error.
		d.writer = nil
	}
}
