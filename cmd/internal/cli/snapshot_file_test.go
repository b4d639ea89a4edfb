package cli

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/userfile"
)

func TestSnapshotFileHoldsOnlyTheCompleteTransfer(t *testing.T) {
	dir, stored := t.TempDir(), moldcast.Seq(0)
	s := userfile.Snapshot{Name: filepath.Join(dir, "state"), MaxBytes: 5}
	s.Stored = func(seq moldcast.Seq, _ uint64) error { stored = seq; return nil }
	if s.Begin(1, 6) == nil {
		t.Error("a snapshot above MaxBytes was accepted")
	}
	if err := errors.Join(s.Check(), s.Begin(7, 5), s.Write([]byte("first")), s.Begin(9, 3), s.Write([]byte("new"))); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(s.Name); err == nil {
		t.Error("the file exists before Done")
	}
	if err := errors.Join(s.Done(), s.Begin(11, 4), s.Write([]byte("cut"))); err != nil {
		t.Fatal(err)
	}
	s.Discard()
	got, _ := os.ReadFile(s.Name)
	if files, _ := os.ReadDir(dir); string(got) != "new" || stored != 9 || len(files) != 1 {
		t.Errorf("got %q at %d in %v, want only \"new\" at 9", got, stored, files)
	}
}
