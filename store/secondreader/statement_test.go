package secondreader

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
)

var archiveDir = flag.String("archive", "", "check the statements of this archive instead of the golden ones")

func TestStatements(t *testing.T) {
	if *archiveDir != "" {
		checkEvidence(t, os.DirFS(*archiveDir))
		return
	}
	checkEvidence(t, golden(zip10, "archive"))
	checkEvidence(t, golden(zip11, "archive"))
	checkEvidence(t, golden(zip12, "archive"))
	checkEvidence(t, golden(zip13, "archive"))
	bucket := golden(zip10, "bucket")
	checkStatements(t, bucket, "*/evidence/*.txt", readBucket(bucket))
}

func checkEvidence(t *testing.T, archive fs.FS) {
	checkStatements(t, archive, "evidence/*.txt", readArchive(archive))
	for _, e := range parseChain[event](read(archive, "audit.log")) {
		if e.Event == "statement" && hash(read(archive, e.File)) != e.SHA256 {
			t.Errorf("%s differs from the audit log", e.File)
		}
	}
}

func checkStatements(t *testing.T, fsys fs.FS, pattern string, all map[string]*recording) {
	checked := 0
	for _, statement := range glob(fsys, pattern) {
		for line := range strings.Lines(string(read(fsys, statement))) {
			if line[0] == '#' {
				continue
			}
			want, file, _ := strings.Cut(strings.TrimSpace(line), "  ")
			var content []byte
			if name := path.Dir(file); name == "." {
				content = read(fsys, path.Join(path.Dir(statement), file))
			} else {
				content = all[name].hashedFile(path.Base(file))
				if content == nil {
					continue
				}
				checked++
			}
			if hash(content) != want {
				t.Errorf("%s: %s differs", statement, file)
			}
		}
	}
	t.Logf("%s: checked %d hashes of messages and times", pattern, checked)
	if checked == 0 {
		t.Error("no statement covers a stored message")
	}
}

// hashedFile builds FIRST-LAST.bin or FIRST-LAST.times. It returns nil if a message is pruned.
func (r *recording) hashedFile(name string) (out []byte) {
	var first, last uint64
	var kind string
	must(fmt.Sscanf(name, "%d-%d.%s", &first, &last, &kind))
	for seq := first; seq <= last; seq++ {
		switch {
		case r.isPruned(seq):
			return nil
		case kind == "bin":
			out = frame(out, r.message(seq))
		default:
			out = fmt.Appendln(out, r.packets[seq].arrival)
		}
	}
	return out
}
