package config_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
)

func TestImportTakesTheTimesOfItsChannel(t *testing.T) {
	const a, b = "- {name: a, timestamps: hpt}\n", "- {name: b, timestamps: arista}\n"
	for _, c := range []struct {
		channels string
		name     config.ChannelName
		want     moldcast.TimeSource
	}{{a, "", "hpt"}, {a + b, "b", "arista"}, {a + b, "", "host"}} {
		file := filepath.Join(t.TempDir(), "node.yaml")
		if err := os.WriteFile(file, []byte("channels:\n"+c.channels), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Load("import", file, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := cfg.ImportTimestamps(c.name).Source; got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
