package disk

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"io"
)

// WriteValue stores a Go value in a cache file, as gob in gzip. A cache is not synced, so a crash may tear the file. The
// checksum of gzip shows that, and the reader then computes the value again.
func (d Dir) WriteValue(name string, value any) error {
	var file bytes.Buffer
	w, _ := gzip.NewWriterLevel(&file, gzip.BestSpeed) // The level is valid.
	if err := gob.NewEncoder(w).Encode(value); err != nil {
		return err
	}
	_ = w.Close() // A buffer does not fail.
	return d.WriteCache(name, file.Bytes())
}

// ReadValue decodes a file of WriteValue into a pointer. It decodes nothing unless the file is intact.
func (d Dir) ReadValue(name string, value any) error {
	const maxSize = 1 << 30
	file, _ := d.ReadFile(name, maxSize) // The checksum shows an error.
	r, err := gzip.NewReader(bytes.NewReader(file))
	if err != nil {
		return err
	}
	content, err := io.ReadAll(io.LimitReader(r, maxSize))
	if err != nil {
		return err
	}
	return gob.NewDecoder(bytes.NewReader(content)).Decode(value)
}
