package evidence

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/verdict"
	"github.com/moldtape/moldtape/store/verify"
)

// AddReport adds report.txt to the folder, unless there is no day. The function print writes its text.
// The auditor sees only the listed messages, so a day stays complete only if the folder has all of it.
func (x *Exported) AddReport(days []*verify.Day, print func(io.Writer)) error {
	if len(days) == 0 {
		return nil
	}
	for _, day := range days {
		if day.Absence == verify.NotRecorded {
			x.Problems = append(x.Problems, fmt.Sprintf("%s has no recording within its hours on %s", day.Channel, day.Date))
		}
		if slices.ContainsFunc(day.Recordings, x.lacksPartOf) {
			day.Verdict = verdict.Worst(day.Verdict, store.Intact)
			day.Remark = "some messages are not in this folder"
			x.Problems = append(x.Problems, fmt.Sprintf("the folder lacks messages of %s on %s; after their seal, %s", day.Channel, day.Date, signFirst))
		}
	}
	x.Report = days
	var text bytes.Buffer
	print(&text)
	return os.WriteFile(filepath.Join(x.Folder, "report.txt"), text.Bytes(), 0o644)
}

func (x *Exported) lacksPartOf(r verify.Recording) bool {
	written := moldcast.SetOf(x.written[r.Ref()])
	return moldcast.CountIn(written.Ranges(), moldcast.Range{First: r.FirstSeq, Next: r.HeadSeq}) < r.Messages
}
