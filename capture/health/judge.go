package health

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// Node has the facts about a running process that Judge needs. A zero field is no problem.
type Node struct {
	Now        time.Time
	Channels   []Channel
	Problems   []Problem // that the process has found itself, such as a failed Reload
	Unreadable string    // why the archive cannot be read
	Statements string    // why the chain of statements, which attest the archive's content, is broken
	Disk       *store.Space
	Upload     *bucket.Backlog // what is not uploaded yet
	Clock      store.Clock
}

// Activity is what a channel does, apart from its problems.
type Activity string

// The activities.
const (
	Records Activity = "recording"
	Serves  Activity = "serving"
	Shown   Activity = "no recent fault" // `moldtape console` shows it. Of a large archive, it watches only the newest recordings.
	Waits   Activity = "waiting"         // for its first packet
	Closed  Activity = "closed"          // It is silent outside its trading hours.
	Ended   Activity = "ended"
)

// activities are in the order in which they give a node its headline.
var activities = []struct {
	Activity
	severity Severity
	headline string
}{
	{Records, OK, "recording %s"},
	{Serves, OK, "serving %s"},
	{Shown, OK, "no recent fault on %s"},
	{Waits, Idle, "waiting for the first packet on %s"},
	{Closed, Idle, "outside the trading hours of %s"},
	{Ended, Idle, "all sessions have ended on %s"},
}

// Channel has the facts of one channel.
type Channel struct {
	Name       string
	Feed       string
	Activity   Activity
	Problems   []Problem
	Recordings []Recording // that the process has in use, the newest last
	Stored     []Recording // that the archive had a moment ago
}

// Recording has the facts of one recording.
type Recording struct {
	Name    string
	Verdict store.Verdict
	Fault   string // why it is damaged, or ""
	Lost    uint64 // messages in holes
	Detail  string // follows the number of lost messages in the text
}

// Report is the judgement of a node.
type Report struct {
	Severity Severity `json:"severity"` // A notice does not change it.
	Headline string   `json:"headline"`
	Problems []Group  `json:"problems"`
	Channels []Tile   `json:"channels"`
}

// Tile is the judgement of a channel, as the console shows it in one tile.
type Tile struct {
	Channel  string   `json:"channel"`
	Feed     string   `json:"feed,omitempty"` // by which the console groups the tiles
	Severity Severity `json:"severity"`
	Word     string   `json:"word"`           // the title of its most urgent problem, or its Activity
	Lost     uint64   `json:"lost,omitempty"` // messages in holes
}

// Judge turns the facts of a node into one Report. It adds the problems of the host and of the recordings to those of the
// channels. It leaves out those that are too short to matter or only follow from another one, and groups the rest by their
// cause. The most urgent group gives the headline. It does no I/O.
func Judge(n Node) *Report {
	r := &Report{Severity: Idle, Headline: "the archive has no recording yet", Channels: make([]Tile, len(n.Channels))}
	problems := n.ownProblems()
	tiles := map[string]*Tile{}
	doing := map[Activity][]*Tile{}
	for i, c := range n.Channels {
		found, lost := c.judge()
		problems = append(problems, found...)
		r.Channels[i] = Tile{Channel: c.Name, Feed: c.Feed, Word: string(c.Activity), Lost: lost}
		tiles[c.Name] = &r.Channels[i]
		doing[c.Activity] = append(doing[c.Activity], &r.Channels[i])
	}
	problems = slices.DeleteFunc(problems, func(p Problem) bool { return !p.HasLasted(n.Now) })
	r.Problems = Grouped(withoutEffects(problems))

	// The loops below run backwards, so that the most urgent entry overwrites the others.
	for _, a := range slices.Backward(activities) {
		for _, tile := range doing[a.Activity] {
			tile.Severity = a.severity
			r.Severity = a.severity
			r.Headline = fmt.Sprintf(a.headline, english.Plural(len(doing[a.Activity]), "channel", ""))
		}
	}
	tiles[""] = new(Tile) // The problems of the node have no channel, and go to this unused tile.
	var cases []Problem
	for _, g := range slices.Backward(r.Urgent()) {
		r.Severity, r.Headline = g.Severity, g.Headline
		cases = slices.Concat(g.Cases, cases)
	}
	// A group may mix kinds, so each tile shows the most urgent problem of its own channel.
	slices.SortStableFunc(cases, func(a, b Problem) int { return a.Kind.rank() - b.Kind.rank() })
	for _, p := range slices.Backward(cases) {
		tiles[p.Channel].Severity = p.Severity()
		tiles[p.Channel].Word = p.fill(p.Kind.class().Title)
	}
	return r
}

// Urgent returns the problems that need attention.
func (r *Report) Urgent() []Group {
	return slices.DeleteFunc(slices.Clone(r.Problems), func(g Group) bool { return !g.Severity.NeedsAttention() })
}

// ownProblems returns the problems that belong to no channel. It first lists candidates, and then drops those without a text.
func (n Node) ownProblems() []Problem {
	problems := []Problem{{Kind: Unreadable, Text: n.Unreadable}, {Kind: Statements, Text: n.Statements}}
	add := func(kind Kind, format string, args ...any) {
		problems = append(problems, Problem{Kind: kind, Text: fmt.Sprintf(format, args...)})
	}
	const lowShare = 20 // The disk is low if less than 1/20 of it is free above the reserve.
	if d := n.Disk; d != nil && d.FreeBytes < d.ReserveBytes+d.SizeBytes/lowShare {
		add(DiskLow, "%s are free, and storing stops at %s", humanize.IBytes(d.FreeBytes), humanize.IBytes(d.ReserveBytes))
	}
	if u := n.Upload; u != nil {
		add(UploadFailing, "%s", u.Error)
		if u.Oldest != nil && n.Now.Sub(*u.Oldest) > time.Hour {
			add(UploadBehind, "%s lacks %s, so only this disk has them%s", u.Bucket, count(uint64(u.Segments), "segment"), strings.TrimSuffix(": "+u.Error, ": "))
		}
	}
	if state := n.Clock.State; state == store.Unsynchronized || state == store.ClockUnknown {
		add(Clock, "the state of the host's clock is %s", state)
	}
	problems = slices.DeleteFunc(problems, func(p Problem) bool { return p.Text == "" })
	return append(problems, n.Problems...)
}

// judge returns the problems of the channel and its recordings, and the sum of their lost messages. If a recording is both in
// use and stored, the facts of the process count, because they are newer.
func (c Channel) judge() (problems []Problem, lost uint64) {
	isInUse := func(stored Recording) bool {
		return slices.ContainsFunc(c.Recordings, func(r Recording) bool { return r.Name == stored.Name })
	}
	problems = slices.Clone(c.Problems)
	for _, r := range append(slices.DeleteFunc(slices.Clone(c.Stored), isInUse), c.Recordings...) {
		add := func(kind Kind, text string) {
			problems = append(problems, Problem{Kind: kind, Channel: c.Name, Recording: r.Name, Text: r.Name + text})
		}
		lost += r.Lost
		switch {
		case r.Fault != "":
			add(Damaged, ": "+r.Fault)
		case r.Lost > 0:
			add(Lost, " has lost "+count(r.Lost, "message")+r.Detail)
		case !r.Verdict.Sound():
			add(InDoubt, " is "+string(r.Verdict))
		}
	}
	return problems, lost
}

func count(n uint64, unit string) string {
	return humanize.BigComma(new(big.Int).SetUint64(n)) + " " + english.PluralWord(int(n), unit, "")
}
