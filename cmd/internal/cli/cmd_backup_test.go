package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

// signedFlippable is flippable with a statement. Its journal is not sealed.
func signedFlippable(t *testing.T) string {
	dir := flippable(t)
	key, err := evidence.ReadKey(tsatest.NewKey(t))
	noError(t, err)
	a, err := store.Open(dir, store.Options{})
	noError(t, err)
	defer a.Close()
	_, err = evidence.Sign(t.Context(), a, evidence.SignOptions{Key: key})
	noError(t, err)
	return dir
}

func TestNoDamageSpoilsABackup(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	good := signedFlippable(t)
	files := []string{
		flipDir + "000001.sst", "journal/000003", "audit.log", flipDir + "manifest.jsonl", flipDir + "000002.sst", flipDir + "snapshots/1001",
		"archive.json", "evidence/000001.txt", "evidence/000001.txt.sig", "evidence/000001.audit",
	}
	files = files[:envtest.Size(len(files), 3)]
	for _, file := range files {
		t.Run("damaged "+file, func(t *testing.T) {
			bad := flipped(t, good, file, func(b []byte) int { return 8 * max(len(b)/3, len(b)-20_000) })
			checkBackupOfDamage(t, good, bad, file)
		})
	}
	for _, file := range append(files, flipDir) {
		t.Run("deleted "+file, func(t *testing.T) {
			bad := copyOf(t, good)
			noError(t, os.RemoveAll(filepath.Join(bad, file)))
			checkBackupOfDamage(t, good, bad, file)
		})
	}
}

// checkBackupOfDamage backs up an archive before its damage, before and after verify has found that, and after the repair.
func checkBackupOfDamage(t *testing.T, good, bad, file string) {
	all, _ := exportLines(t, good)
	backup := archiveDir(t)
	checkBackup := func() {
		t.Helper()
		if got, _ := exportLines(t, backup); !slices.Equal(got, all) {
			t.Fatal("the copy has other messages")
		}
		mustExit(t, 0, backup, "verify", "--strict")
	}
	mustExit(t, 0, good, "backup", backup)
	runCLI(t, bad, "backup", backup) // It does not read old segments, so it may succeed.
	checkBackup()
	mustExit(t, exitFault, bad, "verify")
	mustExit(t, exitFault, bad, "backup", backup)
	checkBackup()

	// No repair replaces these files.
	if _, err := os.Stat(filepath.Join(bad, "audit.log")); err != nil || strings.HasPrefix(file, "evidence/") {
		content, err := os.ReadFile(filepath.Join(backup, file))
		noError(t, err)
		noError(t, os.WriteFile(filepath.Join(bad, file), content, 0o644))
	}
	checkRepair(t, bad, backup, all)
	mustExit(t, 0, bad, "backup", backup)
	checkBackup()
	checkSealed(t, backup)
}

func TestABackupReplacesWhatTheCopyHasLost(t *testing.T) {
	t.Parallel()
	good, backup := flippable(t), archiveDir(t)
	mustExit(t, 0, good, "backup", backup)
	noError(t, os.Remove(filepath.Join(backup, flipDir, "000001.sst")))
	mustExit(t, exitFault, backup, "verify")
	mustExit(t, 0, good, "backup", backup)
	mustExit(t, 0, backup, "verify", "--strict")
	mustExit(t, 0, good, "hold", "FLIP", "--reason", "case 2")
	mustExit(t, 0, good, "backup", backup)
	mustExit(t, 0, backup, "verify", "--strict")
}

func TestABackupRefusesAWrongTarget(t *testing.T) {
	t.Parallel()
	good := flippable(t)
	for target, want := range map[string]string{good: "itself the target", flippable(t): "does not continue", filepath.Join(good, flipDir): "other files"} {
		if _, stderr := mustExit(t, exitFault, good, "backup", target); !strings.Contains(stderr, want) {
			t.Errorf("want %q: %s", want, stderr)
		}
	}
}

func TestTheNextStatementCountsPrunedMessagesThatAreRestored(t *testing.T) {
	t.Parallel()
	dir, backup, restored := flippable(t), archiveDir(t), archiveDir(t)
	sign := []string{"evidence", "sign", "--key", tsatest.NewKey(t), "--json"}
	all, _ := exportLines(t, dir)
	runCLI(t, dir, "release", "FLIP", "--reason", "closed")
	for _, args := range [][]string{{"repair", "FLIP"}, sign, {"backup", backup}, {"prune", "--keep", "0s", "--yes"}, sign, {"backup", backup}} {
		mustExit(t, 0, dir, args...)
	}
	mustExit(t, 0, dir, "restore", restored, "--from", backup, "--pruned")
	if got, _ := exportLines(t, restored); !slices.Equal(got, all) {
		t.Error("the restored archive has other messages")
	}
	if out, _ := mustExit(t, 0, restored, sign...); !strings.Contains(out, `"complete"`) {
		t.Errorf("the statement says: %s", out)
	}
	if out, _ := mustExit(t, 0, restored, "audit"); !strings.Contains(out, "the pruned segment is restored") {
		t.Errorf("the audit log says: %s", out)
	}
}
