package cli

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/export"
)

func TestATableOfMessagesDropsNothingSilently(t *testing.T) {
	add := func(symbol string) []byte {
		return []byte("A\x00\x01\x00\x00\x1f\x1a\xce\xd9\xf0\x00\xff\xff\xff\xff\xff\xff\xff\xffB\x00\x00\x00\x00" + symbol + "\x00\x00\x30\x39")
	}
	archive := archiveDir(t)
	file := binaryFile(add("AAPL    "), add("=\xff\x1b,    "), add("AAPL    ")[:20], add("MSFT    "), add("MSFT    "))
	mustExit(t, 0, archive, "import", "--itch", "--session", "S", tempFile(t, "20200130.itch", file))
	args := func(more ...string) []string {
		return append([]string{"export", "S", "--what", "messages", "-o", "-"}, more...)
	}

	mustExit(t, 1, archive, args("--type", "add_order", "--to-seq", "3")...)
	out, notes := mustExit(t, 0, archive, args("--type", "add_order", "--to-seq", "3", "--allow-holes")...)
	const same = ",2020-01-30T14:30:00.000000000Z,1,0,09:30:00.000000000,18446744073709551615,B,0,"
	want := "seq,arrival,locate,tracking,timestamp,order,side,shares,symbol,price\n" +
		"1" + same + "AAPL,1.2345\n" + "2" + same + `"'=\xff\x1b,",1.2345` + "\n"
	if out != want || !strings.Contains(notes, "LACKS 1 message of this type") {
		t.Errorf("got\n%s%swant\n%s", out, notes, want)
	}
	if out, _ := mustExit(t, 0, archive, args("--type", "A", "--symbol", "msft", "--allow-holes")...); strings.Count(out, "\n") != 3 {
		t.Errorf("one symbol:\n%s", out)
	}
	for _, wrong := range [][]string{nil, {"--type", "nope"}, {"--type", "A,E"}} {
		if _, notes := mustExit(t, 2, archive, args(wrong...)...); !strings.Contains(notes, "A add_order") {
			t.Errorf("%v does not list the types: %s", wrong, notes)
		}
	}
}

func TestAHoleFailsATableOfMessages(t *testing.T) {
	whole, holed := archiveDir(t), archiveDir(t)
	mustExit(t, 0, whole, "import", "--session", "S", tempFile(t, "20200130.itch", tradesAt(t, "10h 11h 12h")))
	lines, _ := mustExit(t, 0, whole, "export", "S", "-o", "-", "--format", "ndjson")
	messages := strings.SplitAfter(lines, "\n")
	mustExit(t, 0, holed, "import", "--session", "S", tempFile(t, "holed.ndjson", []byte(messages[0]+messages[2])))

	file := filepath.Join(t.TempDir(), "x.parquet")
	args := []string{"export", "S", "--what", "messages", "--type", "P", "-o", file}
	_, notes := mustExit(t, 1, holed, args...)
	if _, err := os.Stat(file); err == nil || !strings.Contains(notes, "hole 2..2") {
		t.Errorf("%s, and the file: %v", notes, err)
	}
	out, _ := mustExit(t, 0, holed, append(args, "--allow-holes", "--to-seq", "9", "--json")...)
	var r export.TableReport
	if noError(t, json.Unmarshal([]byte(out), &r)); r.Rows != 2 || r.Holes != 2 {
		t.Errorf("a hole within the recording, and one after it: %s", out)
	}
}

// The script reads each table with three readers, and compares the bars with those that DuckDB makes of the trades.
func TestOtherProgramsAgreeWithTheTablesOfRealFiles(t *testing.T) {
	envtest.LongOnly(t)
	const trades, bars = "trades trades", "bars-1000000000 bars --every 1s"
	schema := filepath.Join(envtest.Corpus(t), "../schemas/cme-mdp3-v1.8.xml")
	script := []string{"../../../replay/export/testdata/readers.py"}
	for file, tables := range map[string][]string{
		"iex-2026/deep.pcap.zst":      {trades, bars},
		"real/cboe-bzx.pcap.zst":      {trades, bars, "orders orders", "adds messages --type add_order_short"},
		"real/01302020.aapl.itch.zst": {trades, bars},
		"real/cme-ab.pcap.zst":        {"book messages --type 32", "summary messages --type 42"},
	} {
		archive, dir := importReal(t, "../feeds/"+file), t.TempDir()
		for _, table := range tables {
			words := strings.Fields(table)
			stem := filepath.Join(dir, words[0])
			script = append(script, stem)
			for _, format := range []string{".csv", ".parquet"} {
				args := append([]string{"export", "latest", "--schema", schema, "-o", stem + format, "--what"}, words[1:]...)
				if _, notes := mustExit(t, 0, archive, args...); strings.Contains(notes, "  0 rows") {
					t.Errorf("%s, %s: %s", file, table, notes)
				}
			}
		}
	}
	if out, err := exec.Command(cmp.Or(os.Getenv("MOLDTAPE_PYTHON"), "python3"), script...).CombinedOutput(); err != nil {
		t.Fatalf("%v; MOLDTAPE_PYTHON must name a Python with pyarrow, fastparquet and duckdb\n%s", err, out)
	}
}
