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

// Commands are command lines for the period. They are empty if it has no stored message.
type Commands struct {
	Pcap   string `json:"pcap"`
	Replay string `json:"replay"`
}

// A Commander returns the command line for a verb, the name of a recording, and flags.
type Commander func(verb, recording string, flags ...string) string

// No example in a guide uses this group, so a pasted replay does not reach a running capture.
const replayGroup = "239.255.0.99:26499"

var wordsOfName = regexp.MustCompile(`\w+`)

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

// Commands returns the command lines for the part. Both leave out missing messages. The replay
// stays on this host. It never names the recorded group, because a pasted command must not reach the receivers of the venue.
func (p Part) Commands(command Commander) Commands {
	export := slices.Concat(p.Flags, []string{"-o", p.File, "--allow-holes"})
	replay := slices.Concat(p.Flags, []string{"--group", replayGroup, "--interface", "lo"})
	name := p.Ref.Exact() // The session may get another take.
	return Commands{Pcap: command("export", name, export...), Replay: command("replay", name, replay...)}
}

// ReplayCommand returns a command line that replays some messages on this host.
func ReplayCommand(command Commander, ref store.Ref, seqs moldcast.Range) string {
	return Part{Ref: ref, Flags: rangeFlags(seqs)}.Commands(command).Replay
}

func rangeFlags(seqs moldcast.Range) []string {
	return []string{"--from-seq", fmt.Sprint(seqs.First), "--to-seq", fmt.Sprint(seqs.Next - 1)}
}
