package bucket

import (
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
)

func TestABucketCountsTheLinesOfTwoNodesOnce(t *testing.T) {
	startBucket(t)
	for range 2 {
		a := uploadingNode(t, plainURL)
		r := Must(a.Record(Day1))
		Fill(r, 1000, 2000)
		r.AddLineStats(measure.Second{From: Stamp(1000), To: Stamp(1999), Lines: []measure.LineSecond{{Packets: 100, Lost: 3}}})
		Check(r.Close())
		Check(a.Seal(Ctx, nil))
		Check(Upload(Ctx, a, nil))
	}
	lines := report.LinesOf(Must(openURL(t, plainURL, Options{}).LoadOne(Day1, store.FilesOnly)), report.Window{})
	Equal(t, "lines", len(lines.Lines), 1)
	Equal(t, "fault", lines.Fault, "")
	Equal(t, "line A", lines.Lines[0].Total, report.LineStep{Packets: 100, Lost: 3})
}
