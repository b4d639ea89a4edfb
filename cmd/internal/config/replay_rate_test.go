package config

import (
	"testing"

	"github.com/moldtape/moldtape/replay/pace"
)

func TestARateHasAUnit(t *testing.T) {
	for text, want := range map[string]Rate{
		"0": {}, "2500": {2500, pace.Messages}, "1e6": {1e6, pace.Messages}, "200kpps": {2e5, pace.Packets}, "1.5Mpps": {1.5e6, pace.Packets},
		"1Gbit": {1e9, pace.Bits}, "100 Mbit/s": {1e8, pace.Bits}, "10gbps": {1e10, pace.Bits},
	} {
		if got, ok := parseRate(text); !ok || got != want {
			t.Errorf("%s is %v, %v", text, got, ok)
		}
	}
	for _, text := range []string{"", "pps", "-1", "0.0001", "200k", "1GB", "10MBps", "2000Gbit", "inf"} {
		if got, ok := parseRate(text); ok {
			t.Errorf("%s is accepted as %v", text, got)
		}
	}
}
