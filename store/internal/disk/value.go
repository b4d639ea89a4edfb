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
	content, err := EncodeValue(value)
	if err != nil {
		return err
	}
	return d.WriteCache(name, content)
}

// ReadValue decodes a file of WriteValue into a pointer. It decodes nothing unless the file is intact.
func (d Dir) ReadValue(name string, value any) error {
	content, _ := d.ReadFile(name, MaxCache) // After a failed read, DecodeValue fails too.
	return DecodeValue(content, value)
}

// MaxCache bounds the bytes that are read of a cache file. That is enough for ten million recordings.
const MaxCache = 1 << 30

// EncodeValue returns a Go value as gob within gzip, which adds a checksum.
func EncodeValue(value any) ([]byte, error) {
	var encoded bytes.Buffer
	w, _ := gzip.NewWriterLevel(&encoded, gzip.BestSpeed) // The level is valid.
	if err := gob.NewEncoder(w).Encode(value); err != nil {
		return nil, err
	}
	_ = w.Close() // A buffer does not fail.
	return encoded.Bytes(), nil
}

// DecodeValue decodes the result of EncodeValue into a pointer. It checks the checksum before it decodes anything.
func DecodeValue(encoded []byte, value any) error {
	r, err := gzip.NewReader(bytes.NewReader(encoded))
	if err != nil {
		return err
	}
	content, err := io.ReadAll(io.LimitReader(r, MaxCache))
	if err != nil {
		return err
	}
	return gob.NewDecoder(bytes.NewReader(content)).Decode(value)
}
