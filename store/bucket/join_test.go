package bucket

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket/s3test"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/verify"
)

// startBucket starts a server, and leads the buckets of this process to it.
func startBucket(t *testing.T) *s3test.Server { return leadTo(t, s3test.Start(t)) }

// startBucketInMemory is for the tests that only look at requests.
func startBucketInMemory(t *testing.T) *s3test.Server { return leadTo(t, s3test.StartInMemory(t)) }

func leadTo(t *testing.T, s *s3test.Server) *s3test.Server {
	for _, variable := range s.Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	return s
}

func uploadingNode(t *testing.T, url string) *store.Archive {
	a := Must(OpenWriter("/a", Options{Options: NewDisk().Options, URL: url}))
	t.Cleanup(func() { a.Close() })
	return a
}

// Two senders use one name. Their first ten messages are equal.
var senders = []store.Ref{Named("itch", "X"), Named("itch", "Y")}

func sent(sender int, q Seq) moldcast.Piece {
	if q <= 10 {
		sender = 0
	}
	return Packet(senders[sender], q, q+5)
}

// senderOf returns the messages of a recording, and fails if it mixes two senders.
func senderOf(t *testing.T, v *store.View) (sender int, held moldcast.Set) {
	t.Helper()
	possible := [2]bool{true, true}
	for c := v.Cursor(0); ; {
		p, err := c.NextHeld()
		if err == io.EOF {
			break
		}
		Check(err)
		held.Add(p.Range())
		for i := range possible {
			possible[i] = possible[i] && bytes.Equal(p.Msgs.Framed(), sent(i, p.First).Msgs.Framed())
		}
	}
	if possible[0] {
		return 0, held
	} else if !possible[1] {
		t.Fatalf("%v has messages of both senders", v.Ref())
	}
	return 1, held
}

// Three nodes receive two senders in any order, with different losses. A reader that
// follows the bucket never mixes the senders, and ends with one take for each.
func TestNodesWithRandomLossesGiveOneTakeForEachSender(t *testing.T) {
	envtest.NotWithRace(t)
	startBucket(t)
	for round := range uint64(envtest.Size(6, 2)) {
		rng, url := envtest.Rand(19, round), fmt.Sprintf("s3://%s/%d", s3test.Plain, round)
		var nodes []*store.Archive
		var orders [][]int
		for range 3 {
			nodes, orders = append(nodes, uploadingNode(t, url)), append(orders, rng.Perm(2))
		}
		Check(Upload(Ctx, nodes[0], nil))
		follower := Must(Open(url, Options{}))
		defer follower.Close()
		var want [2]moldcast.Set
		for _, step := range rng.Perm(3 * 2 * 2) {
			node, take, first := step/4, step/2%2, Seq(step%2*200+1)
			sender := orders[node][take]
			r := Must(nodes[node].Record(store.Ref{Channel: Day1.Channel, Session: Day1.Session, Take: take + 1}))
			for q := first; q < first+200; q += 5 {
				if rng.IntN(4) > 0 || q == first+100 { // All nodes have one packet in common.
					Must(r.Append(sent(sender, q)))
					want[sender].Add(Between(q, q+5))
				}
			}
			Check(errors.Join(r.Close(), nodes[node].Seal(Ctx, nil), Upload(Ctx, nodes[node], nil), follower.Backend().(*backend).refreshNow()))
			for _, v := range follower.Resident().Views() {
				senderOf(t, v)
			}
		}
		fresh := Must(Open(url, Options{}))
		defer fresh.Close()
		for _, a := range []*store.Archive{follower, fresh} {
			Equal(t, "takes", len(Must(a.Load(store.Query{})).Infos()), 2)
			for _, v := range a.Resident().Views() {
				sender, held := senderOf(t, v)
				Equal(t, "messages", held.Ranges(), want[sender].Ranges())
			}
			Equal(t, "faults", Must(verify.Run(Ctx, a, nil, nil)).Faults, nil)
		}
	}
}

// One node stops early, and the other joins late. Together they have each packet once.
func TestJoinedNodesDoNotRepeatUnsequencedPackets(t *testing.T) {
	startBucket(t)
	url := plainURL
	for _, part := range []moldcast.Range{Between(101, 401), Between(1, 201)} {
		a := uploadingNode(t, url)
		for first := part.First; first < part.Next; first += 100 {
			r := Must(a.Record(Day1))
			Fill(r, first, first+100)
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.Unsequenced, Next: first + 50, Stamp: Stamp(first + 50), Datagram: []byte("status")})
			Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
		}
	}
	a := Must(Open(url, Options{}))
	defer a.Close()
	var controls []Seq
	for c := Must(a.LoadOne(Day1, store.FilesOnly)).Controls(0); ; {
		m, err := c.Next()
		if err == io.EOF {
			break
		}
		controls = append(controls, Must(m, err).Next)
	}
	Equal(t, "marks", controls, []Seq{51, 151, 251, 351})
	d := Must(report.Show(a, Day1))
	Equal(t, "messages", d.Messages, 400)
	Equal(t, "counted messages", d.Lines[0].Messages, 400)
	Equal(t, "unsequenced packets", d.Unsequenced, 4)
}

// Joining compares only the last messages, so Verify has to find an earlier difference.
func TestVerifyFindsAnEarlyDifferenceBetweenNodes(t *testing.T) {
	startBucket(t)
	url := plainURL
	for sender := range senders {
		a := uploadingNode(t, url)
		r := Must(a.Record(Day1))
		Must(r.Append(sent(sender, 11)))
		Fill(r, 1<<16+100, 1<<16+200)
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
	}
	a := Must(Open(url, Options{}))
	defer a.Close()
	faults := Must(verify.Run(Ctx, a, nil, nil)).Faults
	if len(faults) != 1 || faults[0].FirstSeq != 11 {
		t.Fatalf("got the faults %v, want one at message 11", faults)
	}
	_, alone, _ := strings.Cut(faults[0].Problem, "--archive ")
	node := Must(Open(alone, Options{}))
	defer node.Close()
	Equal(t, "faults of one node", Must(verify.Run(Ctx, node, nil, nil)).Faults, nil)
}

// The new segment has no message in common with the recording, and is joined all the same.
func TestRepairOfABucketFillsItsHolesAndDamage(t *testing.T) {
	server := startBucket(t)
	url := plainURL
	node := uploadingNode(t, url)
	for _, first := range []Seq{1, 201, 301} {
		AddSegment(node, Day1, first, first+100)
	}
	Check(Upload(Ctx, node, nil))
	server.Remove(s3test.Plain, server.Objects(s3test.Plain, "-201-301.sst")[0].Key)

	before := Must(Open(url, Options{}))
	defer before.Close()
	Equal(t, "holes", HolesOf(Must(before.LoadOne(Day1, store.FilesOnly))), []string{"101..200 not_captured", "201..300 damaged"})
	patch := Must(OpenPatch(InMemory(before, Day1), "/a", Options{Options: NewDisk().Options}))
	Repair(patch, Day1)
	Check(errors.Join(Upload(Ctx, patch, nil), patch.Close()))

	proof := verify.Proof{}
	proof.Messages.Add(Between(201, 301))
	Acknowledge(openURL(t, url, Options{}), Day1, proof)

	after := openURL(t, url, Options{})
	report := Must(verify.Run(Ctx, after, nil, nil))
	Equal(t, "verdict", report.Verdict, store.Intact)
	Equal(t, "recordings", report.Sessions, 1)
	Equal(t, "messages", ReadAll(t, InMemory(after, Day1)).Ranges(), []moldcast.Range{Between(1, 401)})
}

func TestPartsUnderANewIDJoinTheTakesThatTheirLogContinues(t *testing.T) {
	startBucket(t)
	// Without local copies, the new ID cannot upload the earlier segments again.
	a := Must(OpenWriter("/a", Options{Options: NewDisk().Options, URL: plainURL, KeepLocal: time.Nanosecond}))
	defer a.Close()
	takes := []store.Ref{Day1, Day1}
	takes[1].Take++
	upload := func(take int, first, next Seq) {
		r := Must(a.Record(takes[take]))
		Must(r.Append(Packet(senders[take], first, next)))
		Check(errors.Join(r.Close(), a.Seal(Ctx, nil), Upload(Ctx, a, nil)))
	}
	upload(0, 1, 21)
	upload(1, 1, 11)
	Check(a.RenewID("test"))
	upload(1, 11, 26)
	upload(0, 21, 31)

	bucket := openURL(t, plainURL, Options{})
	Equal(t, "recordings", len(Must(bucket.Load(store.Query{})).Infos()), 2)
	Equal(t, "the first take", InMemory(bucket, takes[0]).Coverage(), []moldcast.Range{Between(1, 31)})
	Equal(t, "the second take", InMemory(bucket, takes[1]).Coverage(), []moldcast.Range{Between(1, 26)})
}
