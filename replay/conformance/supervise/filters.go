package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// filtersAmong returns the processes whose stdin is a pipe to which another of them writes,
// such as cat in "handler | cat".
func filtersAmong(processes []int) (filters []int) {
	for _, pid := range processes {
		input, err := os.Stat(fmt.Sprintf("/proc/%d/fd/0", pid))
		if err != nil || input.Mode().Type() != os.ModeNamedPipe {
			continue
		}
		feeds := func(other int) bool { return other != pid && writesTo(other, input) }
		if slices.ContainsFunc(processes, feeds) {
			filters = append(filters, pid)
		}
	}
	return filters
}

func writesTo(pid int, pipe os.FileInfo) bool {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // The pattern is valid.
	return slices.ContainsFunc(descriptors, func(path string) bool {
		link, err := os.Lstat(path) // Its permissions show how the file was opened.
		if err != nil || link.Mode()&0o200 == 0 {
			return false
		}
		target, err := os.Stat(path)
		return err == nil && os.SameFile(target, pipe)
	})
}
