package cli

import (
	"runtime/debug"
	"strings"
	"testing"
)

func TestVersionNamesTheReleaseAndTheCommit(t *testing.T) {
	if _, out, _ := runCLI(t, "", "--version"); !strings.HasPrefix(out, "moldtape version "+release+" (commit ") {
		t.Errorf("--version prints %q", out)
	}
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "abc"}
	for want, info := range map[string]debug.BuildInfo{
		"abc":              {Settings: []debug.BuildSetting{commit, {Key: "vcs.modified", Value: "false"}}},
		"abc with changes": {Settings: []debug.BuildSetting{commit, {Key: "vcs.modified", Value: "true"}}},
		"0123456789ab":     {Main: debug.Module{Version: "v1.0.1-0.20261223093000-0123456789ab", Sum: "h1:"}},
		"v1.0.0":           {Main: debug.Module{Version: "v1.0.0", Sum: "h1:"}},
		"unknown":          {Main: debug.Module{Version: "(devel)"}},
	} {
		if got := commitOf(&info); got != want {
			t.Errorf("the commit is %q, want %q", got, want)
		}
	}
}
