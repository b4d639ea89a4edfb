package cli

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestEachTypedTimeIsAlsoGivenInTheZoneOfTheHours(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	archive := importPlant(t)
	lines := map[string]string{ // by command
		"book":        "book itch/" + plantDay,
		"cat":         "cat itch/" + plantDay,
		"conformance": "conformance " + plantDay + " FLAG --archive " + archive + " -- true", // It selects, and then refuses so many recordings.
		"export":      "export itch/U1D0128 -o -",
		"prune":       "prune --dry-run",
		"replay":      "replay itch/" + plantDay + " --group 127.0.0.1:9 --speed max --linger 0s",
		"sessions":    "sessions --channel itch",
		"show":        "show itch/" + plantDay,
		"verify":      "verify itch/" + plantDay,
	}
	for _, c := range commandsOf(newRoot(testEnv(t, archive, io.Discard))) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if !strings.HasPrefix(f.Value.Type(), "TIME") {
				return
			}
			line := lines[c.Name()]
			if c.Name() == "show" && f.Name != "at" {
				line += " --bursts"
			}
			if !strings.Contains(line, "FLAG") {
				line += " FLAG"
			}
			notesOf := func(value, zone string) string {
				_, _, notes := runCLI(t, archive, strings.Fields(strings.Replace(line, "FLAG", "--"+f.Name+" "+value+" --tz "+zone, 1))...)
				return notes
			}
			want := "note: --" + f.Name + " 2026-01-28T14:00 in UTC is 2026-01-28 09:00 in America/New_York"
			if notes := notesOf("2026-01-28T14:00", "UTC"); strings.Count(notes, want) != 1 {
				t.Errorf("%s --%s: want the note once:\n%s", c.CommandPath(), f.Name, notes)
			}
			if notes := notesOf("2026-01-28T14:00:00Z", "UTC"); strings.Contains(notes, "the hours of") {
				t.Errorf("%s --%s with an offset:\n%s", c.CommandPath(), f.Name, notes)
			}
		})
	}
}

func TestTheNoteAboutZonesFitsTheSelection(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	archive := importPlant(t)
	for line, want := range map[string]string{
		"cat itch/DAY --from-time 14:00": `\Anote: --from-time 14:00 in UTC is 09:00 in America/New_York \(the hours of itch\)\. ` +
			`If you mean the venue's time, use --tz America/New_York\.\n\z`,
		"cat DAY --from-time 15:00 --to-time 15:30:00.5": `\Anote: --from-time 15:00 and --to-time 15:30:00.5 in UTC are 10:00 and 10:30:00.5 in ` +
			`America/New_York \(the hours of cboe, .*\), and 09:00 and 09:30:00.5 in America/Chicago \(the hours of cme, .*or --tz America/Chicago\.\n`,
		"cat DAY --from-time 10:00 --to-time +1h --tz America/New_York": `\Anote: --from-time 10:00 in America/New_York is 09:00 in America/Chicago [^/]*/Chicago\.\n`,
		"cat itch/DAY --from-time 10:00 --tz America/Toronto":           `\A\z`,
		"cat itch/DAY --from-time 10:00 --tz America/Bogota":            `\A\z`, // In winter, its clocks show New York's time.
		"cat itch/DAY --to-time +1h":                                    `\A\z`,
		"show itch/DAY --at 5":                                          `\A\z`,
		"verify --from-time 2026-01-28T14:00":                           `is 2026-01-28 09:00 in America/New_York`,
	} {
		_, _, notes := runCLI(t, archive, inUTC(strings.Replace(line, "DAY", plantDay, 1))...)
		wantMatch(t, notes, want)
	}
	inSummer := withOffset(t, time.Date(2026, 7, 13, 14, 0, 0, 0, time.UTC), 0)
	_, notes := mustExit(t, 0, inSummer, inUTC("cat S --from-time 14:00")...)
	wantMatch(t, notes, `\A\z`) // The channel has no hours.
	config := tempFile(t, "hours.yaml", []byte("defaults:\n  hours: "+stockHours))
	_, notes = mustExit(t, 0, inSummer, inUTC("cat S --from-time 14:00 --config "+config)...)
	wantMatch(t, notes, "14:00 in UTC is 10:00 in America/New_York")
}
