package htmlreport

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/moldtape/moldtape/replay"
)

// createBeside creates the temporary file from which the page is renamed to path.
func createBeside(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return os.CreateTemp(filepath.Dir(path), ".replay-*.html")
}

// Check reports whether Save can write to path. Call it before a long replay.
func Check(path string) error {
	f, err := createBeside(path)
	if err != nil {
		return err
	}
	return cmp.Or(f.Close(), os.Remove(f.Name()))
}

// Save replaces the file at path by the page of a replay. runErr is the error of Player.Run.
func Save(path string, c replay.Config, r *replay.Report, runErr error) error {
	f, err := createBeside(path)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // It fails after the rename.
	p := Page{Settings: describe(c, r), Report: r}
	if runErr != nil {
		p.Settings += "; it ended early: " + runErr.Error()
	}
	for _, s := range c.Streams {
		p.Sessions = append(p.Sessions, fmt.Sprintf("%v to %v", s.View.Ref(), s.Lines))
	}
	if err := cmp.Or(Write(f, p), f.Chmod(0o644), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// describe lists the settings that affect the timing.
func describe(c replay.Config, r *replay.Report) string {
	pacing, catchUp := fmt.Sprint("speed ", c.Pace.Speed), fmt.Sprint("catch-up ", c.CatchUp)
	if c.Pace.Max {
		pacing = "speed max"
	} else if c.Pace.Rate != 0 {
		pacing = fmt.Sprint(c.Pace.Rate, " messages per second")
	}
	if math.IsInf(c.CatchUp, 1) {
		catchUp = "catch-up max"
	}
	parts := []string{pacing, catchUp, "spin " + replay.SpinNames[c.Spin], "tx " + r.TX}
	if c.Pace.MaxIdle > 0 {
		parts = append(parts, fmt.Sprint("pauses of at most ", c.Pace.MaxIdle))
	}
	for _, l := range r.Impaired {
		parts = append(parts, fmt.Sprintf("line %s of %s impaired (%s)", l.Line, l.Session, l.Impairment))
	}
	return strings.Join(parts, ", ")
}
