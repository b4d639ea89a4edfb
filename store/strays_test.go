package store_test

import (
	"encoding/binary"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestStraysBeyondTheLimitAreALoss(t *testing.T) {
	t.Parallel()
	const size = 1 << 15
	framed := binary.BigEndian.AppendUint16(nil, size-2)
	stray := moldcast.ControlPacket{Kind: moldcast.Stray, Next: 1, Stamp: 1, Datagram: append(framed, make([]byte, size-2)...)}
	a := NewDisk().Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	for i := range store.MaxStrayBytes / size {
		r.AddControl(stray)
		if i%100 == 0 {
			Check(a.Flush(Ctx))
		}
	}
	if verdict := r.View().Info().Verdict; verdict != store.Unverified {
		t.Errorf("at the limit, the recording is %s", verdict)
	}
	r.AddControl(stray)
	Check(a.Flush(Ctx))
	if info := r.View().Info(); info.Verdict != store.Incomplete || info.Strays != store.MaxStrayBytes/size {
		t.Errorf("beyond the limit, the recording is %s, with %d strays", info.Verdict, info.Strays)
	}
}
