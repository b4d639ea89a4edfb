package cli

import (
	"io/fs"
	"path/filepath"
	"testing"
	"time"
)

func TestNasdaqNamesNeedNoFlags(t *testing.T) {
	day := binaryFile([]byte(itchOf('S', 0, "")), []byte(itchOf('A', 1, "AAA")))
	archive := archiveDir(t)
	sessions := map[string]string{
		"S013020-v50.txt.gz": "20200130", "S013020-v50-bx.txt.gz": "20200130BX", "20200130.PSX_ITCH_50.gz": "20200130PX",
		"12302019.NASDAQ_ITCH50.gz": "20191230", "S121318_v50": "20181213",
	}
	args := []string{"import", "--itch"}
	for name := range sessions {
		args = append(args, tempFile(t, name, day))
	}
	mustExit(t, 0, archive, args...)
	for _, session := range sessions {
		date, err := time.Parse("20060102", session[:8])
		noError(t, err)
		out, _ := mustExit(t, 0, archive, "cat", session, "--tz", "America/New_York")
		wantMatch(t, out, `\A1 `+date.Format(time.DateOnly)+`T00:00:00.*\n2 .*\n\z`)
	}
	mustExit(t, 2, archive, "import", "--itch", tempFile(t, "S013020-v50.txt", []byte("plain text")))
	mustExit(t, 2, archive, "import", "--itch", tempFile(t, "undated.txt", day))
	mustExit(t, 2, archive, "import", "--itch", tempFile(t, "S013020-v50.txt", day), tempFile(t, "01302020.itch", day))
}

func TestRealCMEIsStoredCompactly(t *testing.T) {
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
