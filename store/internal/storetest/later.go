package storetest

import (
	"bytes"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/record"
)

// This file changes an archive as another version of moldtape would; see "Versions" in cmd/manual/15-format.md.

// UnknownMember is a JSON member that no release has written.
const UnknownMember = `"later":{"a":18446744073709551615,"recordings":[1]}`

// AppendToJournal adds records to the first run of the oldest journal of the archive in root, and returns the name of that file.
func (d *Disk) AppendToJournal(root string, records ...record.Record) (name string) {
	dir := disk.Dir{FS: d.MemFS, Root: root}
	j := Must(journal.Open(dir, Must(dir.Numbers(disk.JournalDir, ""))[0]))
	defer j.Close()
	Check(j.ReadHeader())
	content := formattest.ReadFile(dir, j.Name())
	for _, r := range records {
		content = r.AppendTo(content, j.Magic)
	}
	formattest.WriteFile(dir, j.Name(), content)
	return j.Name()
}

// AddToIdentity adds UnknownMember to archive.json.
func (d *Disk) AddToIdentity() {
	members, _, _ := bytes.Cut(d.Read(disk.IdentityFile), []byte(`"crc"`))
	d.Write(disk.IdentityFile, append(history.WithChecksum(append(members, UnknownMember+"}"...)), '\n'))
}
