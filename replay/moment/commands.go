package moment

import (
	"fmt"
	"regexp"
	"strings"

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
	name := a.Recording + " " + a.At.In(a.query.Zone).Format("150405.000")
	flags := append(rangeFlags(a.seqs()), "-o", strings.Join(wordsOfName.FindAllString(name, -1), "-")+".pcap")
	if a.Missing > 0 {
		flags = append(flags, "--allow-holes")
	}
	a.Commands.Pcap = a.query.Command("export", nameWithTake(a.view.Ref()), flags...)
	a.Commands.Replay = ReplayCommand(a.query.Command, a.view.Ref(), a.seqs())
}

// ReplayCommand returns a command line that replays some messages on this host. It never names
// the recorded group, because a pasted command must not reach the receivers of the venue.
func ReplayCommand(command Commander, ref store.Ref, seqs moldcast.Range) string {
	flags := append(rangeFlags(seqs), "--group", replayGroup, "--interface", "lo")
	return command("replay", nameWithTake(ref), flags...)
}

func rangeFlags(seqs moldcast.Range) []string {
	return []string{"--from-seq", fmt.Sprint(seqs.First), "--to-seq", fmt.Sprint(seqs.Next - 1)}
}

// nameWithTake returns a name that still means this recording after the session has got another take.
func nameWithTake(ref store.Ref) string {
	return fmt.Sprintf("%s/%v@%d", ref.Channel, ref.Session, ref.Take)
}
