package moment

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// Commands are moldtape command lines that a user can paste in order to export or replay the messages around a moment, which
// `show --at` has described. They are empty if that period has no stored message.
type Commands struct {
	Pcap   string `json:"pcap"`
	Replay string `json:"replay"`
}

// A Commander builds a whole command line from a verb, the name of a recording, and flags.
type Commander func(verb, recording string, flags ...string) string

// replayGroup is used by no example in the manual, so a pasted replay does not reach a capture that was set up from one.
const replayGroup = "239.255.0.99:26499"

var wordsOfName = regexp.MustCompile(`\w+`)

// addCommands completes the answer with the commands for the messages of its period.
func (a *answer) addCommands() {
	if a.Stored == 0 {
		return
	}
	ref := a.view.Ref()
	part := Part{Ref: ref, Flags: rangeFlags(a.seqs()), File: PcapName(ref, a.At.In(a.query.Zone))}
	a.Commands = part.Commands(a.query.Command)
}

// PcapName names the pcap of a moment after its recording and its time of day.
func PcapName(ref store.Ref, at time.Time) string {
	name := ref.String() + " " + at.Format("150405.000")
	return strings.Join(wordsOfName.FindAllString(name, -1), "-") + ".pcap"
}

// A Part describes some messages of a recording for their Commands.
type Part struct {
	Ref   store.Ref
	Flags []string // select the messages, such as --from-seq N
	File  string   // the name of the pcap
}

// Commands returns the command lines for the part. Both skip missing messages. The replay stays on this host, and never
// names the recorded group, because a pasted command must not reach the receivers of the venue.
func (p Part) Commands(command Commander) Commands {
	export := slices.Concat(p.Flags, []string{"-o", p.File, "--allow-holes"})
	replay := slices.Concat(p.Flags, []string{"--group", replayGroup, "--interface", "lo"})
	name := p.Ref.Exact() // A shorter name could mean another recording after the sender has restarted.
	return Commands{Pcap: command("export", name, export...), Replay: command("replay", name, replay...)}
}

// ReplayCommand returns a command line that replays some messages on this host.
func ReplayCommand(command Commander, ref store.Ref, seqs moldcast.Range) string {
	return Part{Ref: ref, Flags: rangeFlags(seqs)}.Commands(command).Replay
}

func rangeFlags(seqs moldcast.Range) []string {
	return []string{"--from-seq", fmt.Sprint(seqs.First), "--to-seq", fmt.Sprint(seqs.Next - 1)}
}
