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
		EqualText(t, "facts", []any{d.State, *d.EndSeq, d.Groups, d.Missing}, "[ended 2600 [239.0.0.1:1] 109]")
		EqualText(t, "holes", HolesOf(v), "[11..19 not_captured 2500..2599 not_captured]")
		EqualText(t, "busiest second", []any{d.Busiest[0].Time, d.Busiest[0].Messages}, []any{Stamp(1000).Time(), 1000})
		EqualText(t, "gaps", d.GapList, []Gap{{FirstSeq: 1500, LastSeq: 1509, Opened: Stamp(1500).Time(), Closed: Stamp(1505).Time(), FilledBy: "answer"}})
		EqualText(t, "lines", []any{d.Lines[0].Messages, d.Lines[1].Messages, d.FillList[0].Source}, "[2470 10 peer]")
		EqualText(t, "captures", []any{len(d.CaptureList), string(d.CaptureList[0].Stats)}, `[1 {"n":2}]`)
		verified := Must(verify.Run(Ctx, a, nil, nil))
		EqualText(t, "verify", []any{verified.Complete, verified.Faults, verified.Recordings[0].NeverRecorded}, "[false [] 10]")

		want := moldcast.AppendMessage(nil, Message(Day1, 20))
		EqualText(t, "hash", Must(compare.Hashes(Ctx, v, Between(1, 21), nil)), []compare.RangeHash{{Range: Between(20, 21), Hash: sha256.Sum256(want)}})
		compared, err := compare.Messages(v, 5, Packet(Day2, 5, 40).Msgs, true)
		at, differs := compared.At, compared.Different > 0
		EqualText(t, "compare", []any{at, differs, err}, "[20 true <nil>]")
	})
}
