package explain

import (
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

func TestTheLastLineStaysShortAndNamesWhatIsMissing(t *testing.T) {
	var list []store.Summary
	for i := range uint64(20) {
		info := store.Info{Channel: strings.Repeat("c", 40), Messages: 1 << 40, Missing: 155, NeverRecorded: i,
			UnknownSender:  i > 2,
			PrunedMessages: i / 5 << 40,
			Unsequenced:    i / 10 << 40}
		list = append(list, store.Summary{Info: info, HoleList: make([]moldcast.Hole, 155)})
		if line := VerdictLine(list); len(line) > 200 || !strings.Contains(line, " lost") {
			t.Fatalf("the line has %d characters: %s", len(line), line)
		}
	}
}
