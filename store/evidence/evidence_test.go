package evidence_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/digitorus/timestamp"
	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/statement"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

// A node is an archive in memory with a key and an authority.
type node struct {
	*Disk
	authority *tsatest.Authority
	options   evidence.SignOptions
}

func newNode(t testing.TB) *node {
	authority := tsatest.New(t)
	o := evidence.SignOptions{Key: Must(evidence.ReadKey(tsatest.NewKey(t))), TSA: Must(evidence.ParseTSA(authority.URL))}
	n := &node{NewDisk(), authority, o}
	n.write(func(*store.Archive) {})
	return n
}

func (n *node) on(d *Disk) *node { return &node{d, n.authority, n.options} }

func (n *node) write(fn func(*store.Archive)) {
	a := n.Writer()
	fn(a)
	Check(a.Close())
}

func (n *node) add(ref store.Ref, first, next Seq) {
	n.write(func(a *store.Archive) { AddSegment(a, ref, first, next) })
}

// addWhole records a session with its end.
func (n *node) addWhole(ref store.Ref, next Seq) {
	n.write(func(a *store.Archive) {
		r := Must(a.Record(ref))
		Fill(r, 1, next)
		end(r, next)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	})
}

func (n *node) trySign() (*evidence.Signed, error) {
	a := n.Reader()
	defer a.Close()
	return evidence.Sign(Ctx, a, n.options)
}

func (n *node) sign() *evidence.Signed { return Must(n.trySign()) }

var irrelevant = regexp.MustCompile(`(?m)^# (moldtape|signed|audit).*\n|^[0-9a-f]{64} .*\n|, 20\d\d-\S+ to [^\s,]+| of unknown origin,|; times from.*`)

// facts signs, and returns the lines about recordings without their details.
func (n *node) facts() string {
	text := irrelevant.ReplaceAllString(string(n.Read(n.sign().File)), "")
	return strings.ReplaceAll(strings.TrimSpace(strings.ReplaceAll(text, "# ", "")), "\n", " | ")
}

func (n *node) export(t testing.TB, refs ...store.Ref) (*evidence.Exported, error) {
	a := n.Reader()
	defer a.Close()
	return evidence.Export(Ctx, a, refs, evidence.Folder{Name: t.TempDir()}, nil)
}

func (n *node) remove(names ...string) {
	for _, name := range names {
		Check(n.RemoveAll("/a/" + name))
	}
}

func (n *node) chain() *statement.Chain {
	return Must(statement.Read(Ctx, disk.Dir{FS: n.MemFS, Root: "/a"}, func(store.Ref) bool { return true }))
}

func wantText(t formattest.Failer, got any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			t.Fatalf("want %q in: %v", part, got)
		}
	}
}

const firstSegment = "recordings/itch/DAY1@1/000001.sst"

// damageBlock flips a bit in the messages of the first segment.
func (n *node) damageBlock() { n.Flip(firstSegment, 8*len(n.Read(firstSegment))/3) }

func TestStatementsFollowARecordingFromItsHoleToItsPrune(t *testing.T) {
	n := newNode(t)
	Equal(t, "an empty archive", n.facts(), "")
	n.write(func(a *store.Archive) {
		r := Must(a.Record(Day1))
		Fill(r, 1, 700)
		Fill(r, 721, 1001)
		end(r, 1001)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	})
	Equal(t, "a hole", n.facts(), "stored itch/DAY1@1 1..699 incomplete | stored itch/DAY1@1 721..1000 incomplete | "+
		"verdict itch/DAY1@1 1..1000 incomplete | hole itch/DAY1@1 700..720 not_captured")
	Equal(t, "an empty day", n.facts(), "")
	n.write(func(a *store.Archive) { Repair(a, Day1) })
	Equal(t, "the repair", n.facts(), "stored itch/DAY1@1 700..720 complete | verdict itch/DAY1@1 1..1000 complete")
	report := n.Verify()
	Equal(t, "verify: verdict", report.Verdict, store.Complete)
	Equal(t, "verify: last statement", report.Statements.Last, 4)
	Equal(t, "verify: messages", report.Statements.Messages, 1000)

	n.write(func(a *store.Archive) { PruneOldest(a) })
	wantText(t, Must(n.export(t, Day1)).Problems, "1..699 was pruned, and no statement records that")
	Equal(t, "the prune", n.facts(), "verdict itch/DAY1@1 1..1000 intact | pruned itch/DAY1@1 1..699 | pruned itch/DAY1@1 721..1000")
	exported := Must(n.export(t, Day1))
	Equal(t, "export: problems", exported.Problems, nil)
	Equal(t, "export: recordings", exported.Recordings, []evidence.Stated{{Session: "itch/DAY1", Verdict: store.Intact, Messages: 21, Pruned: 979}})
}

func TestFilesHaveTheMessagesAndTheirArrivalTimes(t *testing.T) {
	n := newNode(t)
	n.addWhole(Day1, 8)
	text := n.Read(n.sign().File)
	folder := Must(n.export(t, Day1)).Folder
	for name, want := range map[string]string{
		"itch/DAY1@1/1-7.bin":   string(Packet(Day1, 1, 8).Msgs.Framed()),
		"itch/DAY1@1/1-7.times": strings.Repeat("1800000000001000000\n", 5) + strings.Repeat("1800000000006000000\n", 2),
	} {
		Equal(t, name, string(Must(os.ReadFile(filepath.Join(folder, name)))), want)
		wantText(t, string(text), fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(want)), name))
	}
}

func TestAStatementIsNotCompleteWhileMessagesAreNotSealed(t *testing.T) {
	n := newNode(t)
	n.add(Day1, 1, 101)
	a := n.Writer()
	r := Must(a.Record(Day1))
	Fill(r, 101, 201)
	end(r, 201)
	Check(errors.Join(r.Close(), a.Close()))
	if len(n.Journals()) == 0 {
		t.Fatal("the journal is sealed")
	}
	Equal(t, "verify", n.Verify().Verdict, store.Complete)
	Equal(t, "unsealed", n.facts(), "stored itch/DAY1@1 1..100 intact | verdict itch/DAY1@1 1..200 intact | unlisted itch/DAY1@1 101..200")
	wantText(t, Must(n.export(t, Day1)).Problems, "not sealed yet, and they are left out")
	n.write(func(a *store.Archive) { Check(a.Seal(Ctx, nil)) })
	wantText(t, Must(n.export(t, Day1)).Problems, "that no statement lists")
	Equal(t, "sealed", n.facts(), "stored itch/DAY1@1 101..200 complete | verdict itch/DAY1@1 1..200 complete")
}

// Whatever is recorded, pruned and signed, each message is listed once and can be handed over.
func TestEachSealedMessageIsListedOnceAndStaysCheckable(t *testing.T) {
	base := newNode(t)
	base.options.TSA = nil
	folder := filepath.Join(t.TempDir(), "out")
	rapid.Check(t, func(rt *rapid.T) {
		n := base.on(NewDisk())
		n.add(Day1, 1, 3)
		for range rapid.IntRange(1, 6).Draw(rt, "steps") {
			switch first := Seq(rapid.IntRange(1, 100).Draw(rt, "first")); rapid.IntRange(0, 4).Draw(rt, "step") {
			case 0:
				n.write(func(a *store.Archive) { PruneOldest(a) })
			case 1:
				Equal(rt, "problems", n.sign().Problems, nil)
			default:
				n.add(Day1, first, first+Seq(rapid.IntRange(1, 40).Draw(rt, "length")))
			}
		}
		wantAllOrAProblem(rt, n, folder)
		Equal(rt, "problems", n.sign().Problems, nil)
		Equal(rt, "the next day", n.facts(), "")
		Equal(rt, "faults", n.chain().Faults, nil) // A second hash is one.
		a := n.Reader()
		defer a.Close()
		Check(os.RemoveAll(folder))
		exported := Must(evidence.Export(Ctx, a, []store.Ref{Day1}, evidence.Folder{Name: folder}, nil))
		held := ReadAll(rt, InMemory(a, Day1)).Count()
		Equal(rt, "export: problems", exported.Problems, nil)
		Equal(rt, "export: messages", exported.Recordings[0].Messages, held)
		Equal(rt, "verified", n.Verify().Statements.Messages, held)
	})
}

// wantAllOrAProblem requires that an export leaves out no stored message without a word.
func wantAllOrAProblem(t *rapid.T, n *node, folder string) {
	a := n.Reader()
	defer a.Close()
	Check(os.RemoveAll(folder))
	exported, err := evidence.Export(Ctx, a, []store.Ref{Day1}, evidence.Folder{Name: folder}, nil)
	if err == nil && len(exported.Problems) == 0 {
		Equal(t, "exported", exported.Recordings[0].Messages, ReadAll(t, InMemory(a, Day1)).Count())
	}
}

func TestAStatementShowsThatAJournalWasReplacedByAnOlderCopy(t *testing.T) {
	n := newNode(t)
	a := n.Writer()
	r := Must(a.Record(Day1))
	Fill(r, 1, 501)
	Check(a.Flush(Ctx))
	journal := disk.JournalName(n.Journals()[0])
	older := n.Read(journal)
	Fill(r, 501, 1001)
	Check(a.Flush(Ctx))
	wantText(t, n.facts(), "unlisted itch/DAY1@1 1..1000")
	Equal(t, "before", n.Verify().Verdict, store.Intact)
	n = n.on(n.Crash(100))
	Check(errors.Join(r.Close(), a.Close()))

	n.Write(journal, older)
	wantText(t, n.Verify().Faults, "evidence/000001.txt: messages 501..1000", "vanished without a prune")
	signed := n.sign()
	wantText(t, signed.Problems, "within 501..1000 have vanished")
	Equal(t, "stated", signed.Recordings[0].Verdict, store.Incomplete)
	Equal(t, "the next day: problems", n.sign().Problems, nil)
	Equal(t, "the next day: verdict", n.Verify().Verdict, store.Incomplete)
	n.add(Day1, 501, 1001)
	Equal(t, "restored", n.Verify().Verdict, store.Intact)
	Equal(t, "stated again", n.sign().Recordings[0].Verdict, store.Intact)
}

func TestALossKeepsItsDayAfterARepairOrAPrune(t *testing.T) {
	n := newNode(t)
	nextDay := Stamp(1).Time().AddDate(0, 0, 1)
	n.write(func(a *store.Archive) {
		r := Must(a.Record(Day1))
		Fill(r, 1, 101)
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 201, Stamp: moldcast.StampOf(nextDay.Add(time.Hour))})
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	})
	n.addWhole(Day2, 101)
	n.sign()
	pruned := n.on(n.Crash(100))
	pruned.write(func(a *store.Archive) { PruneOldest(a) })
	info := pruned.Verify().Recordings[0]
	Equal(t, "pruned messages", info.PrunedMessages, 100)
	Equal(t, "the latest time is on the next day", info.Latest.After(nextDay), true)

	n.add(Day1, 101, 201)
	n.sign()
	a := n.Reader()
	defer a.Close()
	Equal(t, "required", Must(evidence.Required(Ctx, a, []time.Time{nextDay})), []store.Ref{Day1})
}

func TestAPruneBeforeTheStatementIsNamedOnce(t *testing.T) {
	n := newNode(t)
	n.addWhole(Day1, 101)
	n.write(func(a *store.Archive) { PruneOldest(a) })
	wantText(t, n.sign().Notes, "1..100 were pruned before a statement")
	Equal(t, "again", strings.Contains(fmt.Sprint(n.sign().Notes), "pruned"), false)
}

func TestAForgottenAuthorityAndANewKeyAreNamed(t *testing.T) {
	n := threeStatements(t)
	n.options = evidence.SignOptions{Key: Must(evidence.ReadKey(tsatest.NewKey(t)))}
	wantText(t, n.sign().Problems, "again with --tsa")
	Equal(t, "unstamped", n.Verify().Statements.Unstamped, 1)
	wantText(t, Must(n.export(t, Day1)).Notes, "all public keys")
}

func TestSignReadsOnlyNewSegments(t *testing.T) {
	n := newNode(t)
	n.add(Day1, 1, 1001)
	n.addWhole(Day2, 1001)
	n.sign()
	n.add(Day1, 1001, 2001)
	opened := map[string]bool{}
	var mu sync.Mutex // Blocks are read on several cores.
	n.Before(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if strings.HasSuffix(op.Path, disk.SegmentSuffix) {
			opened[op.Path] = true
		}
		return nil
	})
	n.sign()
	Equal(t, "opened", opened, map[string]bool{"/a/recordings/itch/DAY1@1/000003.sst": true})
}

func TestCrashAtAnyPointLeavesAChainThatContinues(t *testing.T) {
	n := newNode(t)
	n.addWhole(Day1, 101)
	n.sign()
	n.addWhole(Day2, 101)
	var crashed []*Disk
	n.Before(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			crashed = append(crashed, n.Crash(0), n.Crash(50), n.Crash(100))
		}
		return nil
	})
	n.sign()
	n.Before(func(errorfs.Op) error { return nil })
	numbers := map[uint64]bool{}
	for i, d := range append(crashed, n.Crash(0)) {
		after := n.on(d)
		Equal(t, fmt.Sprint("verify after crash ", i), after.Verify().Verdict, store.Complete)
		signed := after.sign()
		numbers[signed.Statement] = true
		Equal(t, fmt.Sprint("problems after crash ", i), signed.Problems, nil)
		awaits := slices.ContainsFunc(after.chain().Links, func(l statement.Link) bool { return l.Stamped.IsZero() })
		report := after.Verify()
		Equal(t, fmt.Sprint("awaits after crash ", i), awaits, false)
		Equal(t, fmt.Sprint("verdict after crash ", i), report.Verdict, store.Complete)
		Equal(t, fmt.Sprint("messages after crash ", i), report.Statements.Messages, 200)
	}
	Equal(t, "next statements", numbers, map[uint64]bool{2: true, 3: true})
}

func TestAFailedWriteAtAnyPointLeavesAChainThatContinues(t *testing.T) {
	base := newNode(t)
	base.addWhole(Day1, 101)
	for failing, hasFailed := 1, true; hasFailed; failing++ {
		n, writes := base.on(base.Crash(100)), 0
		n.Before(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose {
				writes++
				if writes == failing {
					return syscall.ENOSPC
				}
			}
			return nil
		})
		signed, err := n.trySign()
		hasFailed = writes >= failing
		if hasFailed && err == nil && len(signed.Problems) == 0 {
			t.Fatalf("the failure of write %d is not reported", failing)
		}
		n.Before(func(errorfs.Op) error { return nil })
		Equal(t, "problems", n.sign().Problems, nil)
		Equal(t, "verified", n.Verify().Statements.Messages, 100)
	}
}

func TestAStatementStaysWithoutItsStampAndGetsItLater(t *testing.T) {
	n := newNode(t)
	for want, change := range map[string]func(*timestamp.Request){
		"HTTP status 503":           nil,
		"timestamp of another hash": func(r *timestamp.Request) { r.HashedMessage[0]++ },
		"answers another request":   func(r *timestamp.Request) { r.Nonce = nil },
		"lacks the certificate":     func(r *timestamp.Request) { r.Certificates = false },
	} {
		n.authority.SetDown(change == nil)
		n.authority.Misread(change)
		signed := n.sign()
		wantText(t, signed.Problems, "statement 1 has no timestamp", want, "the next run stamps it")
		Equal(t, "stamped", n.chain().NewestStamp().IsZero(), true)
	}
	n.authority.SetDown(false)
	n.authority.Misread(nil)
	Equal(t, "problems", n.sign().Problems, nil)
	for _, link := range n.chain().Links {
		Equal(t, "stamped", link.Stamped.IsZero(), false)
	}
}

func TestOnlyAGrantedTimestampCounts(t *testing.T) {
	for status := range timestamp.RevocationNotification + 1 {
		n := newNode(t)
		n.authority.SetStatus(status)
		n.sign()
		Equal(t, status.String(), !n.chain().NewestStamp().IsZero(), status <= timestamp.GrantedWithMods)
	}
}

func TestGapsAndOddStampsAreNamedWhenTheyArise(t *testing.T) {
	n := newNode(t)
	sign := func(daysAgo int) []string {
		n.authority.SetAge(time.Duration(daysAgo) * 24 * time.Hour)
		return n.sign().Notes
	}
	date := func(link int) string { return n.chain().Links[link].Stamped.Format(time.DateOnly) }
	n.addWhole(Day1, 11)
	wantText(t, sign(5), "differs from this host's by 120h")
	sign(4)
	sign(3)
	Equal(t, "an old chain", Must(n.export(t, Day1)).Days, date(0)+".."+date(2))
	n.addWhole(Day2, 11)
	wantText(t, sign(0), "nothing was stamped between")
	wantText(t, n.Verify().Notes, "evidence/000004.txt: nothing was stamped between")
	Equal(t, "before the gap", Must(n.export(t, Day1)).Days, date(0)+".."+date(1))
	Equal(t, "after the gap", Must(n.export(t, Day1, Day2)).Days, date(3))
	n.options.TSA = Must(evidence.ParseTSA(tsatest.New(t).URL))
	wantText(t, n.sign().Notes, "a new issuer")
}

func TestErrorsOfAnAuthorityHideItsSecrets(t *testing.T) {
	n := newNode(t)
	n.options.TSA = Must(evidence.ParseTSA("http://me:secret@127.0.0.1:1/secret?token=secret"))
	problems := fmt.Sprint(n.sign().Problems)
	_, err := evidence.ParseTSA("me:secret@host")
	Equal(t, problems, strings.Contains(problems+err.Error(), "secret"), false)
}

func TestLossesOfListedMessagesAreReported(t *testing.T) {
	for name, lose := range map[string]func(*node){
		"a segment":   func(n *node) { n.remove(firstSegment) },
		"a recording": func(n *node) { n.remove(Day1.Dir()) },
		"every trace": func(n *node) {
			other := newNode(t)
			n.remove(Day1.Dir())
			n.Write(disk.AuditFile, other.Read(disk.AuditFile))
			n.Write(disk.IdentityFile, other.Read(disk.IdentityFile))
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.addWhole(Day1, 101)
			n.sign()
			lose(n)
			wantText(t, n.facts(), "verdict itch/DAY1@1 1..100 incomplete", "vanished itch/DAY1@1 1..100")
			wantText(t, n.sign().Problems, "1..100 have vanished without a prune")
			Equal(t, "verify", n.Verify().Verdict, store.Incomplete)
			n.addWhole(Day2, 11)
			n.sign()
			if name == "every trace" { // No date selects it.
				wantText(t, Must(n.export(t, Day2)).Problems, "itch/DAY1, which the archive lacks")
				a := n.Reader()
				defer a.Close()
				report := Must(verify.Run(Ctx, a, []store.Ref{Day2}, nil))
				Equal(t, "by name", report.Verdict, store.Complete)
				date := Stamp(1).Time().UTC().Format(time.DateOnly)
				report = Must(verify.Judge(Ctx, a, verify.Request{Names: []string{date}}))
				Equal(t, "by date", report.Verdict, store.Incomplete)
			}
		})
	}
}

// The attacker records the day anew, so that all files agree, and copies the statements.
func TestVerifyFindsARewrittenArchive(t *testing.T) {
	honest := newNode(t)
	honest.addWhole(Day1, 101)
	honest.sign()
	for want, change := range map[string]func(p *moldcast.Piece){
		"they differ from their hash":   func(p *moldcast.Piece) { p.Msgs = Packet(Day2, 96, 101).Msgs },
		"times differ from their hash":  func(p *moldcast.Piece) { p.Time, p.Arrival = p.Time+600e9, p.Arrival+600e9 },
		"have vanished without a prune": func(p *moldcast.Piece) { *p = p.Cut(4) },
	} {
		n := honest.on(NewDisk())
		n.write(func(a *store.Archive) {
			r := Must(a.Record(Day1))
			Fill(r, 1, 96)
			last := Packet(Day1, 96, 101)
			change(&last)
			Must(r.Append(last))
			end(r, last.Range().Next)
			Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
		})
		Equal(t, "without statements", n.Verify().Verdict, store.Complete)
		Check(n.MkdirAll("/a/evidence", 0o755))
		for _, suffix := range statement.Suffixes {
			n.Write(statement.Path(1, suffix), honest.Read(statement.Path(1, suffix)))
		}
		report := n.Verify()
		wantText(t, report.Faults, "evidence/000001.txt: messages 1..100", want, "audit.log: it differs from its lines in evidence/000001.audit")
		wantText(t, n.facts(), "rewritten audit.log", "verdict itch/DAY1@1", " incomplete")
		report = n.Verify()
		Equal(t, "after the next statement: verdict", report.Verdict, store.Incomplete)
		Equal(t, "after the next statement: faults", len(report.Faults), 1)
		wantText(t, report.Notes, "it records that the audit log was changed")
		Equal(t, "export", len(Must(n.export(t, Day1)).Problems), 1)
	}
}

func TestANewSegmentThatWasChangedIsNotCalledComplete(t *testing.T) {
	base := newNode(t)
	base.addWhole(Day1, 1001)
	size := len(base.Read(firstSegment))
	for at := 0; at < size; at += size / envtest.Size(200, 20) {
		n := base.on(base.Crash(100))
		n.Flip(firstSegment, 8*at)
		wantText(t, n.facts(), "verdict itch/DAY1@1 1..1000 incomplete")
		Equal(t, "export", Must(n.export(t, Day1)).Problems, nil)
	}
}

func TestARepairOfListedMessagesKeepsThemCheckableWithoutTheirTimes(t *testing.T) {
	n := newNode(t)
	n.addWhole(Day1, 1001)
	n.sign()
	n.damageBlock()
	wantText(t, Must(n.export(t, Day1)).Problems, "1..1000 is left out", "is incomplete now, but its statement says complete")
	n.Verify()
	wantText(t, n.facts(), "damaged", "vanished itch/DAY1@1 1..1000")
	n.write(func(a *store.Archive) {
		Must(verify.Run(Ctx, a, nil, nil))
		r := Must(a.Record(Day1))
		hole := r.Held().Holes[0].Range
		p := Packet(Day1, hole.First, hole.Next)
		p.Flags, p.Arrival = moldcast.Repaired, Stamp(9999)
		Must(r.Append(p))
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
		Repair(a, Day1)
	})
	report := n.Verify()
	Equal(t, "verify", report.Verdict, store.Complete)
	wantText(t, report.Notes, "a repair has replaced some of their times")
	Equal(t, "repaired", n.facts(), "verdict itch/DAY1@1 1..1000 complete | replaced itch/DAY1@1 1..1000")
	exported := Must(n.export(t, Day1))
	Equal(t, "problems", exported.Problems, nil)
	Equal(t, "files", len(Must(os.ReadDir(filepath.Join(exported.Folder, "itch/DAY1@1")))), 1)
	n.write(func(a *store.Archive) { PruneOldest(a) })
	n.sign()
	wantText(t, Must(n.export(t, Day1)).Notes, "was pruned except for the messages of a repair")
}

func TestAnUnreadableRecordingDoesNotCostTheOthersTheirStatement(t *testing.T) {
	n := newNode(t)
	n.addWhole(Day1, 101)
	n.addWhole(Day2, 101)
	n.Fail(syscall.EACCES, firstSegment, errorfs.OpOpen)
	signed := n.sign()
	wantText(t, signed.Problems, "itch/DAY1 is left out", "permission denied")
	Equal(t, "first", signed.Recordings, []evidence.Stated{{Session: "other/DAY2", Verdict: store.Complete, Messages: 100}})
	n.Before(func(errorfs.Op) error { return nil })
	Equal(t, "second", n.sign().Recordings, []evidence.Stated{{Session: "itch/DAY1", Verdict: store.Complete, Messages: 100}})
}

func threeStatements(t *testing.T) *node {
	n := newNode(t)
	n.addWhole(Day1, 101)
	for range 3 {
		n.sign()
	}
	return n
}

func TestEachChangedOrDeletedFileOfTheChainIsFound(t *testing.T) {
	base := threeStatements(t)
	for number := range uint64(3) {
		for _, suffix := range statement.Suffixes {
			name := statement.Path(number+1, suffix)
			content := base.Read(name)
			for _, changed := range [][]byte{nil, {}, content[:len(content)/2], bytes.ToUpper(content)} {
				n := base.on(base.Crash(100))
				if changed == nil && name == "evidence/000003.txt.tsr" { // The next run stamps it again.
					continue
				} else if changed == nil {
					n.remove(name)
				} else {
					n.Write(name, changed)
				}
				Equal(t, name, n.Verify().Verdict, store.Incomplete)
				_, err := n.export(t, Day1)
				WantError(t, err, evidence.ErrBroken)
				signed, err := n.trySign()
				if suffix == statement.TextSuffix || name == "evidence/000003.txt.sig" {
					WantError(t, err, evidence.ErrBroken)
				} else {
					wantText(t, signed.Problems, name)
				}
			}
		}
	}
}

func TestOnlyANewChainFollowsDeletedStatements(t *testing.T) {
	for _, deleted := range [][]string{
		{"evidence"},
		{"evidence/000001.txt", "evidence/000001.txt.tsr"},
		{"evidence/000003.txt", "evidence/000003.txt.tsr", "evidence/000003.txt.sig", "evidence/000003.audit"},
	} {
		n := threeStatements(t)
		n.remove(deleted...)
		wantText(t, n.Verify().Faults, "missing", "--new-chain")
		_, err := n.trySign()
		WantError(t, err, evidence.ErrBroken)
		n.options.NewChain = "the disk has failed"
		Equal(t, "new chain", n.facts(), "stored itch/DAY1@1 1..100 complete | verdict itch/DAY1@1 1..100 complete")
		wantText(t, string(n.Read("evidence/000004.audit")), `"event":"new_chain"`, "the disk has failed")
		report := n.Verify()
		Equal(t, "verify: verdict", report.Verdict, store.Complete)
		Equal(t, "verify: first statement", report.Statements.First, 4)
	}
}

func TestWatcherShowsWhatIsStamped(t *testing.T) {
	n := threeStatements(t)
	now := time.Now()
	n.Options.Clock = func() time.Time { return now }
	a := n.Reader()
	defer a.Close()
	var w evidence.Watcher
	before := w.Status(a)
	n.addWhole(Day2, 51)
	n.authority.SetDown(true)
	n.sign()
	s := w.Status(a)
	first, second := s.Recordings[Day1], s.Recordings[Day2]
	Equal(t, "statements before", before.Statements, 3)
	Equal(t, "statements afterwards", s.Statements, 4)
	Equal(t, "the time stamp is unchanged", s.Stamped.Equal(before.Stamped), true)
	Equal(t, "chain: problem", s.Problem, "")
	Equal(t, "stamped: statement", first.Statement, 1)
	Equal(t, "stamped: messages", first.Messages, 100)
	Equal(t, "stamped: lacks a time stamp", first.Stamped.IsZero(), false)
	Equal(t, "signed: statement", second.Statement, 4)
	Equal(t, "signed: messages", second.Messages, 50)
	Equal(t, "signed: lacks a time stamp", second.Stamped.IsZero(), true)
	n.Flip("evidence/000001.audit", 0)
	now = now.Add(time.Hour)
	wantText(t, w.Status(a).Problem, "000001.audit")
	n.Flip("evidence/000001.audit", 0)
	n.remove("evidence/000004.txt")
	wantText(t, w.Status(a).Problem, "000004.txt", "missing")
}

func TestASecondRunIsRefused(t *testing.T) {
	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{}))
	defer a.Close()
	AddSegment(a, Day1, 1, 11)
	o := newNode(t).options
	second := o
	var err error
	o.Progress = func(store.Progress) { _, err = evidence.Sign(Ctx, a, second) }
	Must(evidence.Sign(Ctx, a, o))
	WantError(t, err, evidence.ErrRunning)
}

func end(r *store.Recording, next Seq) {
	r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: next, Stamp: Stamp(next)})
}
