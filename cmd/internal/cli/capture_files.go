package cli

import (
	"net/netip"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// Besides import, most reading commands accept capture files in place of recordings. This file has what they share to read
// such files: the feed that --feed names, the channel names from the configuration, and the report of faults.

// framingOfFiles returns the framing that --feed names. Without a name it returns nil, which detects the feed.
func framingOfFiles(cfg *config.Config, name string) (feed.Framing, error) {
	if name == "" {
		return nil, nil
	}
	framing, err := cfg.Framing(name)
	if err != nil {
		return nil, usagef("--feed: %v, or one that feeds: in --config describes", err)
	}
	return framing, nil
}

// namedChannels returns the channel of each line in the configuration, and the lines of each channel.
func namedChannels(cfg *config.Config) (map[netip.AddrPort]importer.NamedChannel, map[string][]string) {
	named, lines := map[netip.AddrPort]importer.NamedChannel{}, map[string][]string{}
	for _, c := range cfg.Listed {
		name := string(c.Name)
		for _, line := range c.Lines {
			named[line.Addr] = importer.NamedChannel{Name: name, Feed: c.Framing, IsStandby: line.Standby}
			lines[name] = append(lines[name], line.Addr.String())
		}
	}
	return named, lines
}

// noteFaults prints the faults of capture files. It bypasses the log, which would collapse them into a count.
func (e *env) noteFaults(r *importer.Report) {
	printEach(e.stderr, "moldtape: %v", r.FaultList)
	if more := r.Faults - int64(len(r.FaultList)); more > 0 {
		e.notef("moldtape: and %s", term.Count(more, "more fault"))
	}
}
