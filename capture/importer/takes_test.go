package importer_test

import (
	"encoding/base64"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// timeline builds packets from steps that are separated by commas:
//
//	AB x1..50   the messages x1 to x50 on the lines A and B, ten a packet
//	R x1..50    the same as retransmissions
//	A end 51    an End of Session; "beat" gives 20 heartbeats
//	@24h        sets the time; "/5s" sets the time between packets
func timeline(t *testing.T, steps string) (ds []dgram) {
	groups := map[rune]netip.AddrPort{'A': lineA, 'B': lineB, 'R': client}
	at, pace := moldcast.Stamp(0), moldcast.Stamp(time.Millisecond)
	for step := range strings.SplitSeq(steps, ", ") {
		lines, what, _ := strings.Cut(step, " ")
		send := func(d dgram) {
			for i, line := range lines {
				ds = append(ds, dgram{t0 + at + moldcast.Stamp(i), groups[line], d.data})
			}
			at += pace
		}
		scan := func(format string, to ...any) bool { _, err := fmt.Sscanf(what, format, to...); return err == nil }
		var tag string
		var first, last int
		switch d, _ := time.ParseDuration(step[1:]); {
		case step[0] == '@':
			at = moldcast.Stamp(d)
		case step[0] == '/':
			pace = moldcast.Stamp(d)
		case scan("end %d", &first):
			send(control(lineA, 0, first, moldcast.EndCount))
		case scan("beat %d", &first):
			for range 20 {
				send(control(lineA, 0, first, 0))
			}
		case scan("%1s%d..%d", &tag, &first, &last):
			for q := first; q <= last; q += 10 {
				send(dataOf("S", lineA, 0, q, min(10, last+1-q), tag))
			}
		default:
			t.Fatalf("bad step %q", step)
		}
	}
	return ds
}

// messageFile writes the messages of ds as ndjson.
func messageFile(t testing.TB, name string, ds ...dgram) string {
	var b []byte
	for _, d := range ds {
		for p, _ := moldcast.Parse(d.data); p.Msgs.Len() > 0; p.First++ {
			b = fmt.Appendf(b, "{\"seq\":%d,\"time\":%q,\"data\":%q}\n",
				p.First, d.at.Time().Format(time.RFC3339Nano), base64.StdEncoding.EncodeToString(p.Msgs.Next()))
		}
	}
	return tempFile(t, name, b)
}

// checkTakes compares the recordings of an archive with a list like "a1..9 | b1..5 b8..9".
func checkTakes(t *testing.T, dir, want string) {
	t.Helper()
	a := openArchive(t, dir)
	defer a.Close()
	loaded, _ := a.Load(store.Query{})
	infos := loaded.Infos()
	var takes []string
	for _, info := range infos {
		v, _ := a.LoadOne(info.Ref(), store.FilesOnly)
		var runs []string
		for _, r := range v.Coverage() {
			var first string
			for q := r.First; q < r.Next; q++ {
				b, _, err := v.Append(nil, q, 1, 100, true)
				if err != nil || string(b[3:]) != fmt.Sprint(q) {
					t.Fatalf("message %d is %q, %v", q, b, err)
				}
				if first == "" || first[0] != b[2] {
					first, runs = string(b[2:]), append(runs, "")
				}
				runs[len(runs)-1] = fmt.Sprintf("%s..%d", first, q)
			}
		}
		takes = append(takes, strings.Join(runs, " "))
	}
	if got := strings.Join(takes, " | "); got != want {
		t.Fatalf("the archive holds %s, want %s", got, want)
	}
}

// The takes do not depend on how the parts are spread over files and imports, or
// on an earlier import that was cut short. A repetition changes nothing.
func TestImportFindsTheSameTakesInAnyFiles(t *testing.T) {
	envtest.NotWithRace(t)
	selects := envtest.Sampler(13)
	for _, c := range []struct{ name, parts, want string }{
		{"next day", "A a1..1000; @24h, A b1..1400", "a1..1000 | b1..1400"},
		{"previous day", "@24h, A b1..1400; A a1..1000", "b1..1400 | a1..1000"},
		{"sparse days", "/10s, A a1..50; @24h, /10s, A b1..90", "a1..50 | b1..90"},
		{"equal beginning", "AB a1..1000; @24h, AB a1..300, AB b301..1400", "a1..1000 | a1..300 b301..1400"},
		{"joined after an End", "A a1..1000, A end 1001; @1h, A beat 1501, A b1501..1900", "a1..1000 | b1501..1900"},
		{"joined a day later", "A a1..1000; @24h, A b1501..1900", "a1..1000 | b1501..1900"},
		{"joined day first", "@24h, A b1501..1900; A a1..1000", "b1501..1900 | a1..1000"},
		{"restarts", "AB a1..3000; @1s, AB b1..250; @2s, AB c1..400", "a1..3000 | b1..250 | c1..400"},
		{"heartbeats", "/1s, AB beat 1, AB a1..90, AB beat 91, AB end 91, AB end 91, AB end 91; @24h, /1s, AB beat 1, AB b1..200", "a1..90 | b1..200"},
		{"parts 3 1 2", "@2h, A a4001..6000; A a1..2000; @1h, A a2001..4000", "a1..6000"},
		{"parts 2 3 1", "@1h, A a2001..4000; @2h, A a4001..6000, A end 6001; A a1..2100", "a1..6000"},
		{"parts of two days", "A a1..500; @24h, A b1..300; @1h, A a501..900; @25h, A b301..1000", "a1..900 | b1..1000"},
		{"restart into a hole", "A a1..1000, A a2501..3000; @1h, A b2101..4000", "a1..1000 a2501..3000 | b2101..4000"},
		{"answers", "R a1..10, A a21..50, R a61..70, R a11..20; @1s, A a51..60, A a71..90, R a91..99", "a1..99"},
		{"answers of two days", "A a1..50, A a61..90, @9s, R a51..60; @24h, R b91..99, A b1..20, R b21..30, A b31..90", "a1..90 | b1..99"},
	} {
		for _, format := range []string{"pcap", "ndjson"} {
			write := map[string]func(testing.TB, string, ...dgram) string{"pcap": captureFile, "ndjson": messageFile}[format]
			if format == "ndjson" && (strings.ContainsAny(c.parts, "BR") || strings.Contains(c.parts, "end")) {
				continue // A message file has no lines, answers or ends.
			}
			var files []string
			var all []dgram
			for part := range strings.SplitSeq(c.parts, "; ") {
				ds := timeline(t, part)
				files, all = append(files, write(t, "x."+format, ds...)), append(all, ds...)
			}
			whole := write(t, "x."+format, all...)
			ways := map[string][][]string{
				"imports": slices.Collect(slices.Chunk(files, 1)), "files": {files}, "file": {{whole}},
				"resumed": {{write(t, "x."+format, all[:len(all)*9/10]...)}, {whole}},
			}
			for _, way := range slices.Sorted(maps.Keys(ways)) {
				if !selects() {
					continue
				}
				t.Run(c.name+"/"+format+"/"+way, func(t *testing.T) {
					t.Parallel()
					ar := archiveDir(t)
					run := func() string {
						for _, names := range ways[way] {
							mustImport(t, ar, config{Session: session("S")}, names...)
						}
						want := strings.Split(c.want, " | ")
						if way == "files" && format == "pcap" {
							slices.Sort(want) // One import reads its captures in the order of time.
						}
						checkTakes(t, ar, strings.Join(want, " | "))
						return archiveState(t, ar)
					}
					if d := cmp.Diff(run(), run()); d != "" {
						t.Error(d)
					}
				})
			}
		}
	}
}

// Two lines lose, repeat and reorder packets, while the sender restarts twice. The
// import is cut short anywhere, completed and repeated.
func TestImportSeparatesTakesOnImpairedLines(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	for seed := range uint64(envtest.Size(300, 3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := envtest.Rand(seed, 15)
			pause := []time.Duration{time.Second, time.Minute, 24 * time.Hour}[seed%3]
			var all []dgram
			var want []string
			for i, tag := range "abc" {
				messages := fmt.Sprintf("%c1..%d", tag, 300+rng.IntN(3000))
				want = append(want, messages)
				for pair := range slices.Chunk(timeline(t, fmt.Sprintf("@%v, AB %s", time.Duration(i)*pause, messages)), 2) {
					line := rng.IntN(2)
					late := pair[line]
					late.at += moldcast.Stamp(3 * time.Millisecond)
					switch n := rng.IntN(100); {
					case n < 6:
						all = append(all, pair[1-line])
					case n < 10:
						all = append(all, pair[1-line], late)
					case n < 14:
						all = append(all, pair[0], pair[1], late)
					default:
						all = append(all, pair...)
					}
				}
			}
			slices.SortStableFunc(all, func(a, b dgram) int { return int(a.at - b.at) })
			ar, file := archiveDir(t), captureFile(t, "x.pcap", all...)
			tryImport(t, ar, config{}, captureFile(t, "x.pcap", all[:10+rng.IntN(len(all)-10)]...))
			for range 2 {
				mustImport(t, ar, config{}, file)
				checkTakes(t, ar, strings.Join(want, " | "))
			}
		})
	}
}

func TestImportIsNotSplitByAWrongTime(t *testing.T) {
	selects := envtest.Sampler(3)
	t.Parallel()
	for _, c := range []struct {
		steps string
		wrong []int // indexes of the packets whose time is 18 h off
		want  string
	}{
		{"AB a1..500", []int{0}, "a1..500"},
		{"AB a1..500", []int{1}, "a1..500"},
		{"AB a1..500", []int{98}, "a1..500"},
		{"AB a1..500", []int{99}, "a1..500"},
		{"A a31..40, B a1..30, AB a41..500, B a31..40", []int{0}, "a1..500"},
		{"A a1..10, A a21..500", []int{0}, "a1..10 a21..500"},
		{"A a1..480, A a491..500", []int{48}, "a1..480 a491..500"},
		{"A a1..500", []int{20, 22}, "a1..500"},
		{"A a1..500, @42h, A b501..900", []int{53}, "a1..500 | b501..900"},
		{"A a1..500, @24h, A b1501..1510", nil, "a1..500 | b1501..1510"},
		{"A a1..10, @24h, A b1501..1900", nil, "a1..10 | b1501..1900"},
		{"A a1..10, @24h, A b1..400", nil, "a1..10 | b1..400"},
	} {
		for _, off := range []time.Duration{18 * time.Hour, -18 * time.Hour} {
			if !selects() {
				continue
			}
			t.Run(fmt.Sprint(c.steps, c.wrong, off), func(t *testing.T) {
				ds := timeline(t, c.steps)
				for _, i := range c.wrong {
					ds[i].at += moldcast.Stamp(off)
				}
				ar, file := archiveDir(t), captureFile(t, "x.pcap", ds...)
				for range 2 {
					s := mustImport(t, ar, config{}, file)
					checkTakes(t, ar, c.want)
					if noted := strings.Count(fmt.Sprint(s.Notes), "wrong time"); noted != len(c.wrong) {
						t.Errorf("the notes are %q", s.Notes)
					}
				}
			})
		}
	}
}

// Wherever one time is wrong or missing, the next day's file continues no take of this day.
func TestAWrongTimeAnywhereLeavesTwoDaysApart(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	const day, packets = moldcast.Stamp(24 * time.Hour), 5
	selects := envtest.Sampler(7)
	for _, second := range []string{"b11..60", "b41..90", "b51..100"} {
		for wrong := range 2 * packets {
			for _, off := range []moldcast.Stamp{day, -day, 0} {
				if !selects() {
					continue
				}
				t.Run(fmt.Sprint(second, " ", wrong, " ", off), func(t *testing.T) {
					ds := timeline(t, "A a1..50, @24h, A "+second)
					ds[wrong].at += off
					if off == 0 {
						ds[wrong].at = 0
					}
					dir := importTwice(t, captureFile(t, "1.pcap", ds[:packets]...), captureFile(t, "2.pcap", ds[packets:]...))
					checkTakes(t, dir, "a1..50 | "+second)
				})
			}
		}
	}
}

// Packets that are not stored are reported, also by a repeated import.
func TestImportReportsRefusedPackets(t *testing.T) {
	for _, c := range []struct {
		steps, want string
		faults      int64
	}{
		{"A a1..2000, A x1..20, A a2001..5000", "a1..5000", 2},
		{"A a1..2000, A b1981..5000", "a1..2000 b2001..5000", 2},
		{"A a1..100, A x1..10", "a1..100", 1},
	} {
		ar, file := archiveDir(t), captureFile(t, "x.pcap", timeline(t, c.steps)...)
		for range 2 {
			if s, _ := importFaulty(t, ar, config{}, file); s.Faults != c.faults {
				t.Errorf("%s: %+v", c.steps, s.FaultList)
			}
			checkTakes(t, ar, c.want)
		}
	}
}

func TestImportSeparatesTakesWithoutTimes(t *testing.T) {
	for parts, want := range map[string]string{
		"a1..1000 b1..1400":                "a1..1000 | b1..1400",
		"a1..1400 b1..1000":                "a1..1400 | b1..1000",
		"a4001..6000 a1..2000 a2001..4000": "a1..6000",
	} {
		ar := archiveDir(t)
		for part := range strings.FieldsSeq(parts + " " + parts) {
			var content []byte
			for _, d := range timeline(t, "A "+part) {
				content = append(content, d.data[moldcast.HeaderSize:]...)
			}
			cfg := config{Session: session("S")}
			_, _ = fmt.Sscanf(part[1:], "%d", &cfg.FirstSeq)
			mustImport(t, ar, cfg, tempFile(t, "x.itch", content))
		}
		checkTakes(t, ar, want)
	}
}

func TestImportSeparatesGroups(t *testing.T) {
	for _, c := range []struct{ steps, channel, want string }{
		{"A a1..100, B b5001..5100", "", "a1..100 | b5001..5100"},
		{"A a1..10, B b12..19, A a21..30", "", "a1..10 a21..30 | b12..19"},
		{"A a1..100, B b98..200", "", "a1..100 | b98..200"},
		{"A a1..100, B b501..510, B b521..530, R b511..520", "", "a1..100 | b501..530"},
		{"A a1..100, B b1..200", "0", "a1..100 | b1..200"},
		{"A a1..100, B a102..200", "0", "a1..100 a102..200"},
	} {
		ar := archiveDir(t)
		r := mustImport(t, ar, config{Channel: c.channel}, captureFile(t, "x.pcap", timeline(t, c.steps)...))
		if report := fmt.Sprint(r.Notes, describeTakes(r)); !strings.Contains(report, "same session name") || strings.Contains(report, "S@2") {
			t.Errorf("%s: %s", c.steps, report)
		}
		checkTakes(t, ar, c.want)
	}
}

func TestReplacedTakesHaveEnded(t *testing.T) {
	ar := archiveDir(t)
	for _, steps := range []string{"A a1..100", "@24h, A b1..200, @48h, A c1..300", "A a1..100"} {
		mustImport(t, ar, config{}, captureFile(t, "x.pcap", timeline(t, steps)...))
	}
	a := openArchive(t, ar)
	defer a.Close()
	loaded, _ := a.Load(store.Query{})
	infos := loaded.Infos()
	var got []string
	for _, info := range infos {
		got = append(got, fmt.Sprint(info.State, " ", strings.TrimPrefix(info.SupersededBy, info.Channel)))
	}
	if d := cmp.Diff([]string{"ended /S@2", "ended /S@3", "stopped "}, got); d != "" {
		t.Error(d)
	}
}
