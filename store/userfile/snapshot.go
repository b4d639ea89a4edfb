package userfile

import (
	"fmt"
	"os"

	"github.com/moldtape/moldtape/moldcast"
)

// A Snapshot stores the snapshot that a listener receives: the state of an application as of one sequence number, from
// which a late joiner starts. It implements listener.Snapshot. The file is replaced only when the snapshot is complete.
// Call Discard in any case.
type Snapshot struct {
	Name     string
	Rules    Rules
	MaxSeq   moldcast.Seq // the highest acceptable sequence; 0 selects the newest snapshot
	MaxBytes uint64

	// Stored is called when the file has appeared.
	Stored func(seq moldcast.Seq, size uint64) error

	out  *File // nil before Begin
	seq  moldcast.Seq
	size uint64
}

// Check returns an error if the file cannot be written. It refuses a pipe, because
// a transfer may have to start again.
func (s *Snapshot) Check() error {
	if info, err := os.Stat(s.Name); s.Name == "-" || err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", s.Name)
	}
	defer s.Discard()
	return s.Begin(0, 0)
}

// Latest returns MaxSeq.
func (s *Snapshot) Latest() moldcast.Seq { return s.MaxSeq }

// Begin starts a new transfer, and discards an earlier one.
func (s *Snapshot) Begin(seq moldcast.Seq, size uint64) (err error) {
	if size > s.MaxBytes {
		return fmt.Errorf("the snapshot at %d has %d bytes, and the limit is %d; raise snapshot_bytes", seq, size, s.MaxBytes)
	}
	s.Discard()
	s.seq, s.size = seq, size
	s.out, err = s.Rules.Forced().Create(s.Name)
	return err
}

// Write appends the next bytes of the snapshot.
func (s *Snapshot) Write(b []byte) error {
	_, err := s.out.Write(b)
	return err
}

// Done syncs the file and gives it its name.
func (s *Snapshot) Done() error {
	if err := s.out.Commit(); err != nil {
		return err
	}
	return s.Stored(s.seq, s.size)
}

// Discard deletes an incomplete snapshot.
func (s *Snapshot) Discard() {
	if s.out != nil {
		s.out.Discard()
	}
}
