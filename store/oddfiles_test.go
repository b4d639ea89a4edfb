package store_test

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestAFileThatIsNoLogTakesLittleMemory(t *testing.T) {
	d := formattest.RealDir(t)
	Check(os.WriteFile(d.Path("log"), bytes.Repeat([]byte{'\n'}, 2<<20), 0o644))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := history.ManifestBreaks(d, "log")
	_ = history.Append(d, "log", history.Entry{})
	runtime.ReadMemStats(&after)
	Equal(t, "the error names the file", strings.Contains(fmt.Sprint(err), d.Path("log")), true)
	Equal(t, "less than 64 MB", after.TotalAlloc-before.TotalAlloc < 64<<20, true)
}
