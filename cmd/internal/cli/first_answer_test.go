package cli

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestOnlyAFileWithAFaultSoundsLikeOne(t *testing.T) {
	t.Parallel()
	const calm = `; no known fault ("complete" also needs proof of the session's `
	const later = 15 * 60 * minute
	end := control(lineA, 3, 21, moldcast.EndCount)
	for want, datagrams := range map[string][]dgram{
		"complete: 20 messages, 1..20\n":                                          {dataTo(lineA, 1, 1, 20), end},
		"intact: 20 messages, 1..20" + calm + "end)\n":                            {dataTo(lineA, 1, 1, 20)},
		"intact: 15 messages, 6..20" + calm + "start)\n":                          {dataTo(lineA, 1, 6, 15), end},
		"intact: 15 messages, 6..20" + calm + "start and end)\n":                  {dataTo(lineA, 1, 6, 15)},
		"/S@2 1..40; no End of Session: 239.1.1.1:26400/S, 239.1.1.1:26400/S@2\n": append(minutely("S", 0, 1, 20), minutely("S", later, 41, 60)...),
		"1..20; 3 lost: 8..10 (not_captured)\n":                                   {dataTo(lineA, 1, 1, 7), dataTo(lineA, 2, 11, 10), end},
	} {
		file, ar := captureFile(t, "x.pcap", datagrams...), archiveDir(t)
		_, verified, _ := runCLI(t, ar, "verify", file)
		imported, _ := mustExit(t, 0, ar, "import", file)
		hasNext := strings.Contains(imported, "feed: moldudp64\nnext: moldtape console --archive "+ar+"\n")
		if !strings.HasSuffix(verified, want) || !strings.HasSuffix(imported, want) || !hasNext {
			t.Errorf("want %s\n%s\n%s", want, verified, imported)
		}
	}
}

func TestImportNamesTheFramingOfRealFiles(t *testing.T) {
	t.Parallel()
	for pattern, name := range map[string]string{
		"rows/ice*": "ice-impact", "rows/miax*": "miax-mach", "eurex/*.pcap": "eurex-eobi", "opra/*.pcap": "opra", "../samples/coinbase/*.pcap": "coinbase",
	} {
		files, _ := filepath.Glob(filepath.Join(envtest.Corpus(t), "../feeds", pattern))
		if len(files) == 0 {
			t.Errorf("%s matches no file", pattern)
		}
		for _, file := range files {
			if out, _ := mustExit(t, 0, archiveDir(t), "import", file); !strings.Contains(out, "\nfeed: "+name) {
				t.Errorf("want %s: %s", name, out)
			}
		}
	}
}

// Euronext's framing parses any datagram of 16 bytes, so rising numbers are no evidence without its messages.
func TestALaxFramingNeedsItsStructureAndNumbersThatCountUp(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		step              uint32
		hasMessages, fits bool
	}{{0, true, false}, {1, true, true}, {77, true, false}, {1, false, false}} {
		var datagrams []dgram
		for i := range uint32(50) {
			payload := []byte(strings.Repeat("x", 40))
			binary.LittleEndian.PutUint32(payload[8:], 5+i*c.step)
			if c.hasMessages {
				copy(payload[16:], []byte{24, 0, 14, 0})
			}
			datagrams = append(datagrams, dgram{t0 + moldcast.Stamp(i), lineA, payload})
		}
		file := captureFile(t, "x.pcap", datagrams...)
		imported, _ := mustExit(t, map[bool]int{false: 1}[c.fits], archiveDir(t), "import", file)
		_, verdict, _ := runCLI(t, archiveDir(t), "verify", file)
		if strings.Contains(imported, "feed: euronext-optiq") != c.fits || strings.HasPrefix(verdict, "intact: 50 messages") != c.fits {
			t.Errorf("%+v: %s%s", c, imported, verdict)
		}
	}
}

func TestReadingCommandsTakeNasdaqsFiles(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"S013020-v50.txt", "sample.itch"} {
		file := tempFile(t, name, tradesAt(t, "9h30m 9h31m"))
		if out, _ := mustExit(t, 0, archiveDir(t), "cat", file, "--from-time", "09:31", "--tz", "America/New_York"); strings.Count(out, "\n") != 1 {
			t.Errorf("%s: want one message:\n%s", name, out)
		}
	}
}

func TestVersionIsACommandAndAFlag(t *testing.T) {
	t.Parallel()
	command, _ := mustExit(t, 0, archiveDir(t), "version")
	if flag, _ := mustExit(t, 0, archiveDir(t), "--version"); command != flag || !strings.Contains(command, release) {
		t.Errorf("%q differs from %q", command, flag)
	}
}

func TestImportOfAPlantListsOnlyItsFaults(t *testing.T) {
	t.Parallel()
	var datagrams []dgram
	for i := range 41 {
		line := netip.AddrPortFrom(lineA.Addr(), 30000+uint16(i))
		datagrams = append(datagrams, dataOf(fmt.Sprint("S", i), line, 1, 1, 1, "m"))
	}
	datagrams = append(datagrams, dataOf("S7", datagrams[7].to, 2, 3, 1, "m"))
	out, _ := mustExit(t, 0, archiveDir(t), "import", captureFile(t, "x.pcap", datagrams...))
	if strings.Count(out, "\n") != 5 || !strings.Contains(out, "/S7  1..3  2 new, 0 duplicates, 1 hole: 2..2") {
		t.Error(out)
	}
}

func TestAFileThatCannotBeReadNamesACommandThatHelps(t *testing.T) {
	t.Parallel()
	good, _ := os.ReadFile(captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 1)))
	const linkTypeAt, protocolAt = 20, 24 + 16 + 14 + 9
	erf, tcp := slices.Clone(good), slices.Clone(good)
	erf[linkTypeAt] = 197
	tcp[protocolAt] = 6
	binary.BigEndian.PutUint16(tcp[protocolAt+1:], binary.BigEndian.Uint16(good[protocolAt+1:])+17-6) // the IP checksum
	largeXZ, _ := hex.DecodeString("fd377a585a000004e6d6b44602002101250000003b787b41e014bb04e15d0026")
	for want, content := range map[string][]byte{
		"Endace ERF.*editcap":          erf,
		"only TCP.*tcpdump":            tcp,
		"limit of 128 MiB.*xz -dc":     largeXZ,
		"zeros in place of a record: ": slices.Concat(good, make([]byte, 64)),
	} {
		if _, errs := mustExit(t, 1, archiveDir(t), "verify", tempFile(t, "x.pcap", content)); !regexp.MustCompile(want).MatchString(errs) {
			t.Errorf("want %s: %s", want, errs)
		}
	}
}

// A command that read through these 100 GiB would exceed the time limit of the tests.
func TestCompressedZerosAreDamageAtOnce(t *testing.T) {
	t.Parallel()
	good, _ := os.ReadFile(captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 1)))
	z, _ := zstd.NewWriter(nil)
	zeros := bytes.Repeat(z.EncodeAll(make([]byte, 1<<20), nil), 100<<10)
	for name, start := range map[string][]byte{"x.pcap.zst": good, "x.itch.zst": tradesAt(t, "9h30m")} {
		out, _ := mustExit(t, 1, archiveDir(t), "verify", tempFile(t, name, slices.Concat(z.EncodeAll(start, nil), zeros)))
		if !strings.Contains(out, "1 fault") {
			t.Errorf("%s: %s", name, out)
		}
	}
}

func TestTheResourceFileOfAMacIsNoFault(t *testing.T) {
	t.Parallel()
	dir := filepath.Dir(captureFile(t, "a.pcap", dataTo(lineA, 1, 1, 2), control(lineA, 2, 3, moldcast.EndCount)))
	if err := os.WriteFile(filepath.Join(dir, "._a.pcap"), []byte("\x00\x05\x16\x07\x00\x02\x00\x00Mac OS X        "), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, _ := mustExit(t, 0, archiveDir(t), "import", dir); !strings.HasSuffix(out, "complete: 2 messages, 1..2\n") {
		t.Error(out)
	}
}

// Within the first 2 ms of a second, nanoseconds could also be microseconds.
func TestNanosecondsUnderTheMagicOfMicrosecondsGiveNoWrongTime(t *testing.T) {
	t.Parallel()
	for early, want := range map[int]string{1: "20:50:31.500000040 (UTC)", 50: "the times are in nanoseconds: change the magic"} {
		var ds []dgram
		for q := 1; q <= early+39; q++ {
			at := moldcast.Stamp(q)
			if q > early {
				at += second / 2
			}
			ds = append(ds, dataTo(lineA, at, q, 1))
		}
		content, _ := os.ReadFile(captureFile(t, "x.pcap", ds...))
		binary.LittleEndian.PutUint32(content, 0xa1b2c3d4)
		code, out, errs := runCLI(t, archiveDir(t), "show", tempFile(t, "x.pcap", content))
		if (code == 0) != (early == 1) || !strings.Contains(out+errs, want) {
			t.Errorf("want %s: %d %s%s", want, code, out, errs)
		}
	}
}
