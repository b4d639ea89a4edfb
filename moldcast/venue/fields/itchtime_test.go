package fields

import (
	"encoding/hex"
	"testing"
	"time"
)

func TestTimestampReadsOnlyTimesOfDay(t *testing.T) {
	m := make([]byte, 11)
	for _, d := range []time.Duration{0, 1, 9*time.Hour + 30*time.Minute + 17, 24*time.Hour - 1} {
		PutITCHTime(m, d)
		if got, ok := ITCHTime(m); got != d || !ok {
			t.Errorf("%v reads back as %v, %v", d, got, ok)
		}
	}
	PutITCHTime(m, 24*time.Hour)
	if _, ok := ITCHTime(m); ok {
		t.Error("midnight of the next day was accepted as a time of day")
	}
	if _, ok := ITCHTime(m[:10]); ok {
		t.Error("a message of 10 bytes has a timestamp")
	}
	// This is a system event in its wire format.
	event, _ := hex.DecodeString("5300000000" + "0a2d4c6f1c2a" + "4f")
	if got, ok := ITCHTime(event); !ok || got != 0x0a2d4c6f1c2a {
		t.Errorf("%v, %v", got, ok)
	}
}
