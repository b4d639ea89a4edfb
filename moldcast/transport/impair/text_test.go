package impair_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
)

func TestTextIsReadAndWrittenBack(t *testing.T) {
	for text, want := range map[string]impair.Config{
		"loss=0.01,duplicate=0.02,reorder=0.03,seed=1":  {Loss: 0.01, Duplicate: 0.02, Reorder: 0.03, Seed: 1},
		"burst=0.001,burst-length=20,jitter=2ms,seed=0": {BurstLoss: 0.001, BurstLen: 20, Jitter: 2 * time.Millisecond},
		"drop-every=5,reorder=1,depth=3,seed=9":         {DropEvery: 5, Reorder: 1, Depth: 3, Seed: 9},
		"drop=5..9,drop=2..2,seed=1": {Seed: 1, Script: impair.Script{
			{Messages: moldcast.Range{First: 5, Next: 10}}, {Messages: moldcast.Range{First: 2, Next: 3}},
		}},
	} {
		var c impair.Config
		if err := c.UnmarshalText([]byte(text)); err != nil || !reflect.DeepEqual(c, want) || c.String() != text {
			t.Errorf("%s: got %v, %v", text, c, err)
		}
	}
}

func TestWrongTextNamesTheFault(t *testing.T) {
	for text, want := range map[string]string{
		"":                             "want loss=P",
		"lose=1":                       `"lose" is unknown`,
		"loss":                         "0..1",
		"loss=1.5":                     "loss=1.5: want a probability",
		"loss=NaN":                     "0..1",
		"loss=0.1,loss=0.2":            "twice",
		"burst=0.1":                    "want both",
		"burst-length=3":               "want both",
		"depth=3":                      "needs reorder",
		"reorder=1,depth=0":            "from 1",
		"reorder=1,depth=100000":       "1..65536",
		"burst=1,burst-length=2000000": "1..1048576",
		"loss=-0.1":                    "0..1",
		"drop-every=-1":                "from 1",
		"jitter=-1s":                   "0..10s",
		"jitter=5":                     "duration",
		"jitter=1h":                    "0..10s",
		"drop=0":                       "from 1",
		"drop=9..5":                    "rising",
		"drop=5..":                     "rising",
		"drop=1..18446744073709551615": "rising",
		"seed=-1":                      "from 0",
	} {
		if err := new(impair.Config).UnmarshalText([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
