package statement

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/pem"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/crypto/ssh"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // It fixes the seed.
	"github.com/moldtape/moldtape/store/evidence/tsatest"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
)

func sample() *Statement {
	ref, _ := disk.ParseRef("itch/DAY1")
	return &Statement{
		Number: 42, ID: "0f", Node: "ny1", Key: "SHA256:k", Signed: time.Date(2026, 12, 23, 23, 30, 0, 0, time.UTC),
		Previous: Hash{0x41}, Log: LogPart{From: 1200, To: 1800, Hash: Hash{0xa0}},
		Accounts: []Account{{
			Ref:    ref,
			Stored: []Stored{{Range: Between(1, 700), Remark: "captured, incomplete; clock unknown", Segment: 11, Messages: Hash{0xb1}, Times: Hash{0x71}}},
			State:  []Line{{Verdict, Between(1, 721), "incomplete"}, {Hole, Between(700, 721), "unrecoverable"}, {Fault, moldcast.Range{}, "a b"}},
		}},
	}
}

// Auditors keep statements for years, so this text must never change.
func TestTextHasItsDocumentedForm(t *testing.T) {
	want := strings.ReplaceAll(`# moldtape statement 42, archive 0f, node ny1, key SHA256:k
# signed 2026-12-23T23:30:00Z
41…  000041.txt
# audit.log from byte 1200 to byte 1800
a0…  000042.audit
# stored itch/DAY1@1 1..699 captured, incomplete; clock unknown; segment 11
b1…  itch/DAY1@1/1-699.bin
71…  itch/DAY1@1/1-699.times
# verdict itch/DAY1@1 1..720 incomplete
# hole itch/DAY1@1 700..720 unrecoverable
# fault itch/DAY1@1 none a b
`, "…", strings.Repeat("0", 62))
	Equal(t, "text", string(sample().Encode()), want)
	if diff := cmp.Diff(sample(), Must(Parse(strings.NewReader(want)))); diff != "" {
		t.Fatalf("parsed (-want +got):\n%s", diff)
	}
}

func TestUnknownKindsOfLinesAreSkippedAnywhere(t *testing.T) {
	text := strings.ReplaceAll(string(sample().Encode()), "\n", "\n# later\n# witness itch/DAY1@1 1..5 x\n")
	if diff := cmp.Diff(sample(), Must(Parse(strings.NewReader(text)))); diff != "" {
		t.Fatalf("parsed (-want +got):\n%s", diff)
	}
}

// Senders choose the names of sessions, and texts may quote the names of files.
func TestNoNameOrTextAddsALine(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := sample()
		s.Node = rapid.String().Draw(t, "node")
		s.Log.IsRewritten = rapid.Bool().Draw(t, "rewritten")
		a := &s.Accounts[0]
		copy(a.Ref.Session[:], rapid.SliceOfN(rapid.Byte(), 0, 10).Draw(t, "session"))
		text := string(rapid.SliceOf(rapid.Byte()).Draw(t, "text"))
		a.State[2].Text = text
		encoded := s.Encode()
		if bytes.ContainsFunc(encoded, func(r rune) bool { return r != '\n' && (r < ' ' || r > '~') }) {
			t.Fatalf("not printable: %q", encoded)
		}
		a.State[2].Text = Printable(text)
		if diff := cmp.Diff(s.Accounts, Must(Parse(bytes.NewReader(encoded))).Accounts); diff != "" {
			t.Fatalf("accounts (-want +got):\n%s", diff)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add(sample().Encode())
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := Parse(bytes.NewReader(text))
		if err != nil {
			WantError(t, err, ErrMalformed)
			return
		}
		for _, a := range s.Accounts {
			for _, r := range a.Stored {
				Equal(t, "the range is empty", r.Range.Empty(), false)
			}
		}
	})
}

func TestEachFlippedBitOfASignatureIsRefused(t *testing.T) {
	key := Must(ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))))
	text, fingerprint := sample().Encode(), ssh.FingerprintSHA256(key.PublicKey())
	file, sum := Must(Sign(key, text)), sha512.Sum512(text)
	Check(checkSignature(file, sum[:], fingerprint))
	WantError(t, checkSignature(file, Flipped(sum[:], 0), fingerprint), errSignature)
	WantError(t, checkSignature(file, sum[:], "SHA256:other"), errSignature)
	block, _ := pem.Decode(file)
	for bit := range 8 * len(block.Bytes) {
		changed := pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: Flipped(block.Bytes, bit)})
		WantError(t, checkSignature(changed, sum[:], fingerprint), errSignature)
	}
}

// No answer may cause a panic, or pass with another time.
func FuzzStamp(f *testing.F) {
	query := Must(NewQuery(sha256.Sum256(nil)))
	answer := Must(tsatest.New(f).Answer(query.Body))
	want := Must(query.Check(answer))
	f.Add(uint(0), []byte{0x30, 0x80})
	f.Fuzz(func(t *testing.T, at uint, patch []byte) {
		changed := bytes.Clone(answer)
		copy(changed[at%uint(len(changed)):], patch)
		for _, candidate := range [][]byte{patch, changed} {
			if got, err := query.Check(candidate); err == nil && !got.Time.Equal(want.Time) {
				t.Fatalf("the time is %v, want %v", got, want)
			}
		}
	})
}

// Otherwise verify could report a line that the auditor's check skips.
func TestTheAuditorsScriptKnowsTheSameKindsOfLines(t *testing.T) {
	script, err := os.ReadFile("../../evidence/check.sh")
	if err != nil {
		t.Fatal(err)
	}
	facts := regexp.MustCompile(`(?m)^facts='(.*)'$`).FindSubmatch(script)[1]
	expanded := strings.NewReplacer("$facts", string(facts), `\$`, "$").Replace(string(script))
	for _, pattern := range []*regexp.Regexp{commentPattern, knownPattern} {
		if !strings.Contains(expanded, pattern.String()) {
			t.Errorf("check.sh lacks the pattern %s", pattern)
		}
	}
}
