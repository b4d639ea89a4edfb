package capture

import (
	"testing"
	"time"
)

func TestSilentLinesAreOneProblemThatNamesTheirInterface(t *testing.T) {
	virtual(t, false, func(c *Config) {
		startLive(c)
		c.Interface = "eth1"
		for i := range 8 {
			c.Lines = append(c.Lines, Line{Addr: group(1 + i), Interface: "eth2"})
		}
	}, func(l *late) {
		l.sendFor(10 * time.Second)
		l.wantProblems("line_silentB")
		l.logged("degraded", 1)
		l.logged("lines of interface eth2 are silent on channel test", 1)
		time.Sleep(10 * time.Second)
		l.wantProblems("no_packets")
		l.logged("no packet on any line of interfaces eth1 and eth2", 1)
	})
}
