package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

func TestARangeOfTimesSaysWhatDisorderHasDoneToIt(t *testing.T) {
	t.Parallel()
	var messages [][]byte
	for _, minute := range []time.Duration{0, 1, 2, 50, 50, 51, 3, 4, 5, 6, 7} {
		m := []byte(itchOf('A', 1, "AAA"))
		fields.PutITCHTime(m, 10*time.Hour+minute*time.Minute)
		messages = append(messages, m)
	}
	archive := archiveDir(t)
	mustExit(t, 0, archive, "import", tempFile(t, "20200130.itch", binaryFile(messages...)))
	for command, want := range map[string]string{
		"cat 20200130 --to-time 10:02":                         `\A\z`,
		"cat 20200130 --to-time 10:05":                         "message 7 is left out",
		"export 20200130 -o - --to-time 10:05":                 "message 7 is left out",
		"export 20200130 -o - --from-time 10:05":               "message 7 is included",
		"export 20200130 -o - --what quotes --from-time 10:05": "the time of 5 messages is out of order",
	} {
		_, notes := mustExit(t, 0, archive, strings.Fields(command+" --tz America/New_York")...)
		wantMatch(t, notes, want)
	}
}
