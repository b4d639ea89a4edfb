package scratch

import (
	"os"
	"path/filepath"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestOnlyAbandonedFoldersAreRemoved(t *testing.T) {
	parent := t.TempDir()
	used, remove, err := Dir(parent)
	check(t, err)
	defer remove()
	killed := filepath.Join(parent, prefix+"1")
	young := filepath.Join(parent, prefix+"2")
	foreign := filepath.Join(parent, "moldtape-archive")
	for _, dir := range []string{killed, young, foreign} {
		check(t, os.Mkdir(dir, 0o700))
	}
	claim(killed).Close()
	claim(foreign).Close()

	next, remove, err := Dir(parent)
	check(t, err)
	remove()
	for dir, stays := range map[string]bool{used: true, young: true, foreign: true, killed: false, filepath.Dir(next): false} {
		if _, err := os.Stat(dir); (err == nil) != stays {
			t.Errorf("%s: %v; it should stay: %v", dir, err, stays)
		}
	}
}

func TestOnlyKeepCreatesOrReplacesAFile(t *testing.T) {
	for _, create := range []func(string) (*File, error){Create, createInDir} {
		dir := t.TempDir()
		name := filepath.Join(dir, "out")
		want := ""
		for _, text := range []string{"first", "discarded", "second"} {
			f, err := create(name)
			check(t, err)
			_, err = f.WriteString(text)
			check(t, err)
			if text != "discarded" {
				check(t, f.Keep())
				want = text
			}
			f.Discard()
			got, _ := os.ReadFile(name)
			if entries, _ := os.ReadDir(dir); string(got) != want || len(entries) != 1 {
				t.Errorf("after %q the file has %q, and the folder %v", text, got, entries)
			}
		}
	}
}
