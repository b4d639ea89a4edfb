package store

import (
	"os"
	"path/filepath"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// RootOf returns the directory of the archive that a path is, or in whose recordings or journal it lies. It looks only at names.
func RootOf(path string) (root string, ok bool) {
	below := ""
	for root = filepath.Clean(path); ; root = filepath.Dir(root) {
		isOwn := below == "" || below == disk.RecordingsDir || below == disk.JournalDir
		if _, err := os.Stat(filepath.Join(root, disk.IdentityFile)); err == nil && isOwn {
			return root, true
		}
		if root == filepath.Dir(root) {
			return "", false
		}
		below = filepath.Base(root)
	}
}
