// Package scratch makes temporary files and folders that do not pile up. A killed process
// cannot remove its folder, so the next process that makes one in the same place does that.
package scratch

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const (
	prefix   = "moldtape-scratch-"
	lockName = "lock" // The owner holds a lock on this file for as long as it lives.
)

// Dir makes an empty folder below parent, or below the system's temporary folder if parent
// is "". The caller must call remove, and may call it again.
func Dir(parent string) (dir string, remove func(), err error) {
	if parent == "" {
		parent = os.TempDir()
	}
	removeAbandoned(parent)
	top, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return "", nil, err
	}
	lock := claim(top)
	dir = filepath.Join(top, "files")
	remove = func() {
		os.RemoveAll(dir) // The lock file is deleted last, so that another process can continue an interrupted removal.
		lock.Close()
		os.RemoveAll(top)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		remove()
		return "", nil, err
	}
	return dir, remove, nil
}

// claim locks the folder top for this process. The lock file gets its name only once it is held, so that a new folder
// never looks abandoned. If that fails, the folder has no lock, and only its owner removes it.
func claim(top string) *os.File {
	lock, err := os.Create(filepath.Join(top, "new"))
	if err == nil && tryLock(lock) {
		_ = os.Rename(lock.Name(), filepath.Join(top, lockName))
	}
	return lock
}

func tryLock(f *os.File) bool {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

// removeAbandoned deletes the folders in parent whose owners have died. It ignores errors, because no job depends on it.
func removeAbandoned(parent string) {
	entries, _ := os.ReadDir(parent)
	for _, entry := range entries {
		top := filepath.Join(parent, entry.Name())
		if strings.HasPrefix(entry.Name(), prefix) && isAbandoned(top) {
			os.RemoveAll(top)
		}
	}
}

// isAbandoned reports whether the folder's lock is free. The kernel releases it when the owner dies.
func isAbandoned(top string) bool {
	lock, err := os.OpenFile(filepath.Join(top, lockName), os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer lock.Close()
	return tryLock(lock)
}
