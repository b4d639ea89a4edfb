package cli

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

func TestNasdaqNamesNeedNoFlags(t *testing.T) {
	t.Parallel()
	day := binaryFile([]byte(itchOf('S', 0, "")), []byte(itchOf('A', 1, "AAA")))
	archive := archiveDir(t)
	sessions := map[string]string{
		"S013020-v50.txt.gz": "20200130", "S013020-v50-bx.txt.gz": "20200130BX", "20200130.PSX_ITCH_50.gz": "20200130PX",
		"12302019.NASDAQ_ITCH50.gz": "20191230", "S121318_v50": "20181213",
	}
	args := []string{"import"}
	for name := range sessions {
		args = append(args, tempFile(t, name, day))
	}
	mustExit(t, 0, archive, args...)
	sessions["undated.itch"] = "20170714"
	mustExit(t, 0, archive, "import", "--itch", "--session", "20170714", tempFile(t, "undated.itch", day))
	for _, session := range sessions {
		date, err := time.Parse("20060102", session[:8])
		noError(t, err)
		out, _ := mustExit(t, 0, archive, "cat", "default/"+session, "--tz", "America/New_York")
		wantMatch(t, out, `\A1 `+date.Format(time.DateOnly)+`T00:00:00.*\n2 .*\n\z`)
	}
	mustExit(t, 2, archive, "import", "--itch", tempFile(t, "S013020-v50.txt", []byte("plain text")))
	mustExit(t, 2, archive, "import", "--itch", tempFile(t, "undated.txt", day))
	mustExit(t, 2, archive, "import", "--itch", tempFile(t, "S013020-v50.txt", day), tempFile(t, "01302020.itch", day))
}

func TestRealCMEIsStoredCompactly(t *testing.T) {
	t.Parallel()
	const pcapWithZstd = 173_584 // the frames of line A, after `zstd -3`
	archive := importReal(t, "../feeds/real/cme-ab.pcap.zst", "--filter", "224.0.31.11:14320")
	var size int64
	noError(t, filepath.Walk(archive, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += info.Size()
		}
		return err
	}))
	if size > pcapWithZstd/2 {
		t.Errorf("the archive has %d bytes, want at most half of %d", size, pcapWithZstd)
	}
}

// tradesAt returns a BinaryFILE with a trade at each time of day, such as 23h59m.
func tradesAt(t *testing.T, times string) (file []byte) {
	for text := range strings.FieldsSeq(times) {
		at, err := time.ParseDuration(text)
		noError(t, err)
		msg := []byte(itchOf('P', 1, ""))
		fields.PutITCHTime(msg, at)
		copy(msg[24:], "AAA     ")
		file = append(file, binaryFile(msg)...)
	}
	return file
}

func TestOnlyMidnightChangesTheDate(t *testing.T) {
	t.Parallel()
	for times, want := range map[string]string{ // A bar begins another file.
		"23h59m 1m 2m":          "30 31 31",
		"4h 10h 23h59m 5s 6s":   "30 30 30 31 31",
		"23h58m 23h59m | 1m 2m": "30 30 31 31",
		"19h 3h 4h 11h":         "30 30 30 30",
		"23h 3h 4h":             "30 30 30",
		"3h 10h 0s 11h 0s":      "30 30 30 30 30",
		"3h 10h 23h59m 10h 11h": "30 30 30 30 30",
	} {
		archive := archiveDir(t)
		args := []string{"import", "--session", "S"}
		for part := range strings.SplitSeq(times, "|") {
			args = append(args, tempFile(t, "20200130.itch", tradesAt(t, part)))
		}
		mustExit(t, 0, archive, args...)
		table, _ := mustExit(t, 0, archive, "export", "S", "--what", "trades", "-o", "-")
		var days []string
		for _, row := range regexp.MustCompile(`,(.*Z),(.*Z),`).FindAllStringSubmatch(table, -1) {
			at, err := time.Parse(time.RFC3339, row[1])
			if err != nil || row[1] != row[2] {
				t.Errorf("%s: the time and the arrival are %s", times, row[0])
			}
			days = append(days, at.In(fields.NewYork()).Format("02"))
		}
		if got := strings.Join(days, " "); got != want {
			t.Errorf("%s: got the days %s, want %s", times, got, want)
		}
	}
}

func TestOperationalHaltStopsOnlyItsMarket(t *testing.T) {
	t.Parallel()
	start := itchOf('S', 0, "")[:11] + "O"
	names := map[string]string{"Q": "01302020.NASDAQ_ITCH50", "B": "20200130.BX_ITCH_50", "X": "20200130.PSX_ITCH_50"}
	for own, name := range names {
		for halted := range names {
			halt := itchOf('h', 1, "")[:11] + "AAA     " + halted + "H"
			archive := archiveDir(t)
			mustExit(t, 0, archive, "import", tempFile(t, name, binaryFile([]byte(start), []byte(itchOf('A', 1, "AAA")), []byte(halt))))
			out, notes := mustExit(t, 0, archive, "book", "latest", "--symbol", "AAA")
			if halted == own {
				wantMatch(t, out, `(?i)status +halted`)
			} else {
				wantMatch(t, out+notes, `(?s)status +ok.*another market is ignored`)
			}
		}
	}
}
