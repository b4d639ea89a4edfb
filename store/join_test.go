package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

// startBucket starts a server, and leads the buckets of this process to it.
func startBucket(t *testing.T) *s3test.Server {
	s := s3test.Start(t)
	for _, variable := range s.Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	return s
}

func uploadingNode(t *testing.T, url string) *Archive {
	d := newDisk()
	d.opts.Bucket = url
	a := d.writer()
	t.Cleanup(func() { a.Close() })
	return a
}

// Two senders use one name. Their first ten messages are equal.
var senders = []Ref{named("itch", "X"), named("itch", "Y")}

func sent(sender int, q seq) moldcast.Piece {
	if q <= 10 {
		sender = 0
	}
	return packet(senders[sender], q, q+5)
}

// senderOf returns the messages of a recording, and fails if it mixes two senders.
func senderOf(t *testing.T, v *View) (sender int, held moldcast.Set) {
	t.Helper()
	possible := [2]bool{true, true}
	for c := v.Cursor(0); ; {
		p, err := c.nextHeld()
		if err == io.EOF {
			break
		}
		check(err)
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
	testenv.LongOnly(t)
	startBucket(t)
	for round := range uint64(6) {
		rng, url := testenv.Rand(19, round), fmt.Sprintf("s3://%s/%d", s3test.Plain, round)
		var nodes []*Archive
		var orders [][]int
		for range 3 {
			nodes, orders = append(nodes, uploadingNode(t, url)), append(orders, rng.Perm(2))
		}
		check(nodes[0].Upload(ctx, nil))
		follower := must(Open(url, Options{}))
		defer follower.Close()
		var want [2]moldcast.Set
		for _, step := range rng.Perm(3 * 2 * 2) {
			node, take, first := step/4, step/2%2, seq(step%2*200+1)
			sender := orders[node][take]
			r := must(nodes[node].Record(Ref{day1.Channel, day1.Session, take + 1}))
			for q := first; q < first+200; q += 5 {
				if rng.IntN(4) > 0 || q == first+100 { // All nodes have one packet in common.
					must(r.Append(sent(sender, q)))
					want[sender].Add(between(q, q+5))
				}
			}
			check(errors.Join(r.Close(), nodes[node].Seal(ctx, nil), nodes[node].Upload(ctx, nil), follower.catalog.refresh(true)))
			for _, v := range follower.Views() {
				senderOf(t, v)
			}
		}
		fresh := must(Open(url, Options{}))
		defer fresh.Close()
		for _, a := range []*Archive{follower, fresh} {
			equal(t, "takes", len(must(a.Sessions())), 2)
			for _, v := range a.Views() {
				sender, held := senderOf(t, v)
				equal(t, "messages", held.Ranges(), want[sender].Ranges())
			}
			equal(t, "faults", must(a.Verify(ctx, nil, nil)).Faults, []Fault{})
		}
	}
}

// One node stops early, and the other joins late. Together they have each packet once.
func TestJoinedNodesDoNotRepeatUnsequencedPackets(t *testing.T) {
	testenv.LongOnly(t)
	startBucket(t)
	url := plainURL
	for _, part := range []moldcast.Range{between(101, 401), between(1, 201)} {
		a := uploadingNode(t, url)
		for first := part.First; first < part.Next; first += 100 {
			r := must(a.Record(day1))
			fill(r, first, first+100)
			r.Mark(moldcast.Mark{Kind: moldcast.Unsequenced, Next: first + 50, Stamp: stamp(first + 50), Datagram: []byte("status")})
			check(errors.Join(r.Close(), a.Seal(ctx, nil), a.Upload(ctx, nil)))
		}
	}
	a := must(Open(url, Options{}))
	defer a.Close()
	var marks []seq
	for c := must(a.View(day1)).Marks(0); ; {
		m, err := c.Next()
		if err == io.EOF {
			break
		}
		marks = append(marks, must(m, err).Next)
	}
	equal(t, "marks", marks, []seq{51, 151, 251, 351})
	d := must(a.Show(day1))
	equal(t, "messages, counted ones, unsequenced packets", []uint64{d.Messages, d.Lines[0].Messages, d.Unsequenced}, []uint64{400, 400, 4})
}

// Joining compares only the last messages, so Verify has to find an earlier difference.
func TestVerifyFindsAnEarlyDifferenceBetweenNodes(t *testing.T) {
	testenv.LongOnly(t)
	startBucket(t)
	url := plainURL
	for sender := range senders {
		a := uploadingNode(t, url)
		r := must(a.Record(day1))
		must(r.Append(sent(sender, 11)))
		fill(r, joinWindow+100, joinWindow+200)
		check(errors.Join(r.Close(), a.Seal(ctx, nil), a.Upload(ctx, nil)))
	}
	a := must(Open(url, Options{}))
	defer a.Close()
	faults := must(a.Verify(ctx, nil, nil)).Faults
	if len(faults) != 1 || faults[0].FirstSeq != 11 {
		t.Fatalf("got the faults %v, want one at message 11", faults)
	}
	_, alone, _ := strings.Cut(faults[0].Problem, "--archive ")
	node := must(Open(alone, Options{}))
	defer node.Close()
	equal(t, "faults of one node", must(node.Verify(ctx, nil, nil)).Faults, []Fault{})
}

// The new segment has no message in common with the recording, and is joined all the same.
func TestRepairOfABucketFillsItsHolesAndDamage(t *testing.T) {
	testenv.LongOnly(t)
	server := startBucket(t)
	url := plainURL
	node := uploadingNode(t, url)
	for _, first := range []seq{1, 201, 301} {
		addSegment(node, day1, first, first+100)
	}
	check(node.Upload(ctx, nil))
	server.Rewrite(s3test.Plain, server.Objects(s3test.Plain, "-201-301.sst")[0].Key, func([]byte) []byte { return nil })

	before := must(Open(url, Options{}))
	defer before.Close()
	equal(t, "holes", holesOf(must(before.View(day1))), []string{"101..200 not_captured", "201..300 damaged"})
	patch := must(before.Loaded(day1).OpenPatch("/a", newDisk().opts))
	repair(patch, day1)
	check(errors.Join(patch.Upload(ctx, nil), patch.Close()))

	after := must(Open(url, Options{}))
	defer after.Close()
	report := must(after.Verify(ctx, nil, nil))
	equal(t, "complete, recordings, notes", []any{report.Complete, report.Sessions, len(report.Notes)}, []any{true, 1, 1})
	equal(t, "messages", readAll(t, after.Loaded(day1)).Ranges(), []moldcast.Range{between(1, 401)})
}
