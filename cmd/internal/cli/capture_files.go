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

// framingOfFiles returns the framing (the layout of a feed's packets) that --feed names.
// Without a name it returns nil, and the reader of the file then detects the feed.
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

// namedChannels tells an import which channels the configuration lists. It returns the channel of each line, which is a
// multicast group and port, and the lines of each channel by its name.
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

// noteFaults prints what was wrong in some capture files. The report lists only the first faults, and counts all. They go
// straight to stderr, because the log would collapse similar lines into a count.
func (e *env) noteFaults(r *importer.Report) {
	printEach(e.stderr, "moldtape: %v", r.FaultList)
	if more := r.Faults - int64(len(r.FaultList)); more > 0 {
		e.notef("moldtape: and %s", term.Count(more, "more fault"))
	}
}
