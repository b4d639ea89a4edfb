package cli

import (
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// dayArchives keeps the archives open while "moldtape repair" works through a date. A date may have hundreds of recordings, and
// opening the archives for each would read their audit logs again each time.
type dayArchives struct {
	env     *env                      // the running command, with its configuration
	readers map[string]*store.Archive // by directory or URL: our own archive, and those of --from
	writer  *store.Archive            // our own archive
}

// read returns the named archive, which it opens for reading at the first call.
func (d *dayArchives) read(name string) (*store.Archive, error) {
	if a := d.readers[name]; a != nil {
		return a, nil
	}
	a, err := bucket.Open(name, d.env.readOptions(nil)) // It opens directories too. nil selects all recordings.
	if err != nil {
		return nil, err
	}
	a.KeepLogInMemory()
	d.readers[name] = a
	return a, nil
}

// write returns our own archive, which it opens for writing at the first call.
func (d *dayArchives) write() (*store.Archive, error) {
	if d.writer != nil {
		return d.writer, nil
	}
	a, err := d.env.openBatch() // In batch mode, writes wait for a slow disk, which a capture could not afford.
	if err != nil {
		return nil, err
	}
	a.KeepLogInMemory()
	d.writer = a
	return a, nil
}

// close closes all archives. A later read or write opens them again.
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
