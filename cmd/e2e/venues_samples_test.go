package e2e

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

// An outcome counts what the commands make of some files.
type outcome struct {
	refused int // files, by import

	// These count the lines of cat.
	decoded, unknown, tooShort, hex int
	extra                           int // decoded, but not to the last byte

	books, bookless int // recordings with messages
}

// samples has each file of real packets. The first pattern that matches a file counts.
var samples = []struct {
	pattern, schema string
	want            outcome
}{
	{"asx/*", "", outcome{hex: 13, bookless: 5}},
	{"b3/*", "", outcome{unknown: 3, bookless: 3}},
	{"cboe/Byx*", "", outcome{decoded: 9, books: 3}},
	{"cboe/Futures*Status*", "", outcome{unknown: 16, bookless: 1}},
	{"cboe/*", "", outcome{decoded: 3, books: 2}}, // These types are the same as for equities.
	{"cme/*v1.9*", "cme-mdp3-v1.13.xml", outcome{decoded: 1, books: 1}},
	{"cme/*", "cme-mdp3-v1.8.xml", outcome{decoded: 17, books: 4, bookless: 1}},
	{"cta/*", "", outcome{hex: 6, bookless: 4}},
	{"eurex/*", "", outcome{hex: 6, bookless: 6}},
	{"ice/*", "", outcome{hex: 29, bookless: 5}},
	{"iex-2026/*", "", outcome{decoded: 203_110 + 212_153, books: 2}},
	{"iextp/DeepPlus*", "", outcome{decoded: 72, books: 3}},
	{"iextp/*", "", outcome{decoded: 1102, books: 2}},
	{"intellicross/*", "", outcome{refused: 1}},
	{"memx/*StockTradingAction*", "", outcome{decoded: 1, books: 1}}, // It is ITCH.
	{"memx/*", "memx-depth-v1.3.xml", outcome{decoded: 56, bookless: 4}},
	{"miax/*", "", outcome{hex: 2, bookless: 2}},
	{"nyse/*", "", outcome{decoded: 8, books: 4, bookless: 1}},
	{"opra/*", "", outcome{hex: 2, bookless: 2}},
	{"real/01302020.aapl.itch.zst", "", outcome{decoded: 10_000, books: 1}},
	{"real/cboe-bzx.*", "", outcome{decoded: 42_837, books: 1}},
	{"real/cboe-edgx-ab.*", "", outcome{unknown: 18_380, bookless: 1}},
	{"real/cme-ab.*", "cme-mdp3-v1.8.xml", outcome{decoded: 5299, books: 1}},
	{"real/nasdaq-many-groups.*", "", outcome{decoded: 3970, books: 3}},
	{"real/nyse-arca-ab.*", "", outcome{unknown: 2260, tooShort: 13_320, bookless: 1}},
	{"rows/*", "", outcome{hex: 82_785, bookless: 2}},
	{"utp/*", "", outcome{hex: 2, bookless: 2}},
}

// add imports a file into a new archive, and reads its recordings without any flag.
func (o *outcome) add(t *testing.T, importArgs ...string) {
	dir := t.TempDir()
	if _, stderr, code := outputs(t, dir, importArgs...); code == 1 && len(Glob(t, dir, "archive")) == 0 {
		o.refused++
		return
	} else if code != 0 {
		t.Fatalf("%v exits with %d: %s", importArgs, code, stderr)
	}
	for _, r := range Decoded[[]store.Info](t, Run(t, dir, 0, "sessions", "--json")) {
		if r.Messages == 0 {
			continue
		}
		for line := range strings.Lines(Run(t, dir, 0, "cat", r.Ref().String(), "--json")) {
			o.addLine(line)
		}
		switch _, stderr, code := outputs(t, dir, "book", r.Ref().String()); {
		case code == 0:
			o.books++
		case code == 1 && strings.Contains(stderr, "order books need"):
			o.bookless++
		default:
			t.Errorf("%v: book exits with %d: %s", importArgs, code, stderr)
		}
	}
}

func (o *outcome) addLine(line string) {
	switch {
	case strings.Contains(line, `"name":"unknown"`):
		o.unknown++
	case strings.Contains(line, `"name":"too_short"`):
		o.tooShort++
	case strings.Contains(line, `"hex":`):
		o.hex++
	case strings.Contains(line, `"extra":`):
		o.extra++
	default:
		o.decoded++
	}
}

func TestCorpusIsDecodedOrRefused(t *testing.T) {
	shared := filepath.Join(envtest.Corpus(t), "..")
	t.Parallel()
	unclaimed := slices.Concat(Glob(t, shared, "feeds/*/*.pcap"), Glob(t, shared, "feeds/*/*.zst"))
	for _, s := range samples {
		matches := Glob(t, shared, "feeds/"+s.pattern)
		files := slices.DeleteFunc(matches, func(file string) bool { return !slices.Contains(unclaimed, file) })
		unclaimed = slices.DeleteFunc(unclaimed, func(file string) bool { return slices.Contains(files, file) })
		t.Run(s.pattern, func(t *testing.T) {
			t.Parallel()
			var got outcome
			for _, file := range files {
				args := []string{"import", file}
				if s.schema != "" {
					args = append(args, "--schema", filepath.Join(shared, "schemas", s.schema))
				}
				got.add(t, args...)
			}
			if got != s.want {
				t.Errorf("got %+v\nwant %+v", got, s.want)
			}
		})
	}
	if len(unclaimed) > 0 {
		t.Errorf("these files have no row: %v", unclaimed)
	}
}

func TestCorpusOfB3IsDecodedWithItsRowAndAsARawFeed(t *testing.T) {
	shared := filepath.Join(envtest.Corpus(t), "..")
	t.Parallel()
	for _, feed := range []string{"b3-umdf", "raw"} {
		var got outcome
		got.add(t, "import", filepath.Join(shared, "feeds/b3/BinaryUmdf.v1.8-SecurityDefinitionMessage.pcap"),
			"--feed", feed, "--schema", filepath.Join(shared, "schemas/b3-umdf-v1.8.xml"))
		if want := (outcome{decoded: 1, bookless: 1}); got != want {
			t.Errorf("%s: got %+v, want %+v", feed, got, want)
		}
	}
}

func TestCorpusOfCMESaysWhichSchemaItNeeds(t *testing.T) {
	shared := filepath.Join(envtest.Corpus(t), "..")
	t.Parallel()
	dir := t.TempDir()
	for _, step := range []struct {
		schema, note string
		decoded      int
	}{
		{"", "need the venue's schema: pass the XML of schema 1 version 8", 0},
		{"cme-mdp3-v1.13.xml", "schema 1 version 13 does not fit", 6 + 99 + 57}, // It still has three of the types.
		{"cme-mdp3-v1.8.xml", "", 5299},
		{"cme-mdp3-v1.13.xml", "", 5299}, // A newer schema does not displace the right one.
	} {
		args := []string{"import", filepath.Join(shared, "feeds/real/cme-ab.pcap.zst"), "--channel", "cme"}
		if step.schema != "" {
			args = append(args, "--schema", filepath.Join(shared, "schemas", step.schema))
		}
		_, notes, exit := outputs(t, dir, args...)
		if misfits := strings.Contains(step.note, "does not fit"); exit != 0 || strings.Contains(notes, "does not fit") != misfits {
			t.Errorf("import with %q exits with %d and says: %s", step.schema, exit, notes)
		}
		stdout, stderr, _ := outputs(t, dir, "cat", "cme/20160927", "--json")
		var got outcome
		for line := range strings.Lines(stdout) {
			got.addLine(line)
		}
		if got.decoded != step.decoded || !strings.Contains(stderr, step.note) || step.note == "" && stderr != "" {
			t.Errorf("with %q: %+v and %q; want %d decoded and %q", step.schema, got, stderr, step.decoded, step.note)
		}
	}
}

// Version 9 is nearer to 8 than to 13, but only 13 has the template.
func TestAnOlderSchemaDoesNotHideOneThatFits(t *testing.T) {
	shared := filepath.Join(envtest.Corpus(t), "..")
	t.Parallel()
	dir := t.TempDir()
	Run(t, dir, 0, "import", filepath.Join(shared, "feeds/cme/Mdp3.Sbe.v1.9-MdIncrementalRefreshOrderBook.pcap"),
		"--schema", filepath.Join(shared, "schemas/cme-mdp3-v1.8.xml"), "--schema", filepath.Join(shared, "schemas/cme-mdp3-v1.13.xml"))
	if line := Run(t, dir, 0, "cat", "latest"); !strings.Contains(line, "MDIncrementalRefreshOrderBook47") {
		t.Errorf("cat prints %s", line)
	}
}
