package report

import (
	"crypto/sha256"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/verify"
)

func TestShowDescribesARecording(t *testing.T) {
	InEachForm(t, func(r *store.Recording) {
		r.SetLines([]string{"239.0.0.1:1"})
		r.Start(11)
		Fill(r, 20, 1500)
		Fill(r, 1510, 2500)
		p := Packet(Day1, 1500, 1510)
		p.Line, p.Flags, p.Arrival = moldcast.AnswerLine, moldcast.Repaired, p.Time+5e6
		Must(r.Append(p))
		r.AddFill(store.Fill{FirstSeq: 1500, LastSeq: 1509, Source: "peer"})
		r.AddCaptureStats(0, 1, 2, []byte(`{"n":1}`))
		r.AddCaptureStats(0, 1, 3, []byte(`{"n":2}`))
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 9000})
		r.Withdraw()
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 2600})
	}, func(t *testing.T, a *store.Archive, v *store.View) {
		d := Must(Show(a, Day1))
		Equal(t, "state", d.State, store.Ended)
		Equal(t, "end seq", *d.EndSeq, 2600)
		Equal(t, "groups", d.Groups, []string{"239.0.0.1:1"})
		Equal(t, "missing", d.Missing, 109)
		Equal(t, "holes", HolesOf(v), []string{"11..19 not_captured", "2500..2599 not_captured"})
		Equal(t, "busiest second: time", d.Busiest[0].Time, Stamp(1000).Time())
		Equal(t, "busiest second: messages", d.Busiest[0].Messages, 1000)
		Equal(t, "gaps", d.GapList, []Gap{{FirstSeq: 1500, LastSeq: 1509, Opened: Stamp(1500).Time(), Closed: Stamp(1505).Time(), FilledBy: "answer"}})
		Equal(t, "messages of line 0", d.Lines[0].Messages, 2470)
		Equal(t, "messages of line 1", d.Lines[1].Messages, 10)
		Equal(t, "source of the fill", d.FillList[0].Source, "peer")
		Equal(t, "captures", len(d.CaptureList), 1)
		Equal(t, "statistics of the capture", string(d.CaptureList[0].Stats), `{"n":2}`)
		verified := Must(verify.Run(Ctx, a, nil, nil))
		Equal(t, "verify: complete", verified.Complete, false)
		Equal(t, "verify: faults", verified.Faults, nil)
		Equal(t, "verify: never recorded", verified.Recordings[0].NeverRecorded, 10)

		want := moldcast.AppendMessage(nil, Message(Day1, 20))
		Equal(t, "hash", Must(compare.Hashes(Ctx, v, Between(1, 21), nil)), []compare.RangeHash{{Range: Between(20, 21), Hash: sha256.Sum256(want)}})
		compared, err := compare.Messages(v, 5, Packet(Day2, 5, 40).Msgs, true)
		at, differs := compared.At, compared.Different > 0
		Equal(t, "compare: at", at, 20)
		Equal(t, "compare: differs", differs, true)
		Equal(t, "compare: error", err, nil)
	})
}
