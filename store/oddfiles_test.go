package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func sparse(size int64) func(string) error {
	return func(name string) error { return errors.Join(os.WriteFile(name, nil, 0o644), os.Truncate(name, size)) }
}

func TestAFileThatIsNoLogTakesLittleMemory(t *testing.T) {
	for kind, create := range map[string]func(string) error{
		"sparse":   sparse(200 << 20),
		"newlines": func(name string) error { return os.WriteFile(name, bytes.Repeat([]byte{'\n'}, 2<<20), 0o644) },
	} {
		d := formattest.RealDir(t)
		Check(create(d.Path("log")))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := history.ManifestBreaks(d, "log")
		_ = history.Append(d, "log", history.Entry{})
		runtime.ReadMemStats(&after)
		Equal(t, kind+": the error names the file", strings.Contains(fmt.Sprint(err), d.Path("log")), true)
		Equal(t, kind+": less than 64 MB", after.TotalAlloc-before.TotalAlloc < 64<<20, true)
	}
}
