package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay/books"
)

// This file has the entry points, Load and Check. They apply the defaults, the file and the command line in that order, and
// remember where each key was set, so that a fault can name the line or the flag that the user wrote.
//
// A Config has the resulting settings. c.places has the origin of each key that was set, by a path such as channels[2].lines.
// Many commands accept the same file, so c.command is the one that runs, and c.fileCommand the one that the file was written
// for. c.Defaults is the channel whose keys all others inherit.

// A Fault is one wrong setting.
type Fault struct {
	File   string `json:"file"`   // empty for the command line
	Line   int    `json:"line"`   // from 1
	Column int    `json:"column"` // from 1, in bytes
	Path   string `json:"path"`   // the key, such as channels[2].lines
	Text   string `json:"problem"`

	MissingInterface string `json:"-"` // the name of a network interface, if its absence is the cause
}

func (f Fault) String() string {
	if f.File == "" {
		return f.Text
	}
	return fmt.Sprintf("%s:%d:%d: %s", f.File, f.Line, f.Column, f.Text)
}

// Faults is the error of a wrong configuration. It is never empty.
type Faults []Fault

// Error returns the first fault.
func (fs Faults) Error() string {
	if len(fs) > 1 && fs[0].File != "" {
		return fmt.Sprintf("%v (and %d more; `moldtape config check %s` lists all)", fs[0], len(fs)-1, term.ShellWord(fs[0].File))
	}
	return fs[0].String()
}

// err returns the faults in the order of the file, or nil if there is none. A fault that channels inherit is listed once.
func (fs Faults) err() error {
	if len(fs) == 0 {
		return nil
	}
	slices.SortStableFunc(fs, func(a, b Fault) int { return cmp.Or(a.Line-b.Line, a.Column-b.Column) })
	return slices.CompactFunc(fs, func(a, b Fault) bool { return a.String() == b.String() })
}

// A place is where a key was set.
type place struct {
	file         string // empty for the command line
	line, column int
	name         string // the key or flag as the user wrote it
}

func (p place) fault(path, text string) Fault {
	return Fault{File: p.file, Line: p.line, Column: p.column, Path: path, Text: withoutSecrets(text)}
}

// An Override sets a key from the command line.
type Override struct {
	Key, Value string
	Flag       string // for errors, such as "--line" or "--set mtu"
}

// New returns the default settings.
func New() *Config {
	c := &Config{Host: ThisHost(), fileCommand: "capture", places: map[string]place{}, remotes: map[Unicast]mcast.Remote{}}
	SetDefaults(c.AllKeys())
	c.Opener = books.NewOpener(c.BookSettings)
	return c
}

// isCaptureFile reports whether the file describes a capture, as is assumed unless it looks like that of another command.
func (c *Config) isCaptureFile() bool { return c.fileCommand == "capture" }

// AllKeys returns the keys at the top level, and then those of Defaults.
func (c *Config) AllKeys() []Field { return append(c.Keys(), c.Defaults.Keys()...) }

// Key returns the key that an Override with this name sets.
func (c *Config) Key(name string) (Field, bool) { return Find(c.AllKeys(), name) }

// Load returns the settings of a command: the defaults, then the file if one is
// named, then the overrides. It opens no socket and resolves no host name.
// The error is of type Faults.
func Load(command, file string, overrides []Override) (*Config, error) {
	c, err := read(file)
	// A node keeps running after it has rejected a wrong file, so status must still find its address there.
	if findsNode := command == "status" && c.HTTP != ""; findsNode {
		c.Warnings, _ = err.(Faults)
	} else if err != nil {
		return nil, err
	}
	if len(c.Channels) > 0 {
		path, _ := filepath.Abs(file) // The file was just read, so its path is valid.
		c.Source = command + " " + path
	}
	return c.complete(command, overrides)
}

// Check is Load for the command that a file describes: a capture, a replay or an import.
func Check(file string, overrides []Override) (*Config, error) {
	c, err := read(file)
	if err != nil {
		return nil, err
	}
	// A file that sets no key, and only defines packet formats below "feeds:", can serve only an import.
	onlyDescribesFeeds := len(c.places) == 0 && len(c.Feeds) > 0
	if onlyDescribesFeeds {
		c.fileCommand = "import"
	}
	if c.fileCommand != "replay" {
		return c.complete(c.fileCommand, overrides)
	}
	// A file for retransmit looks like one for a replay. A replay drops the keys of recovery streams, but the checks of the
	// host and LoopbackOnly need them.
	c.otherCommands = append(c.otherCommands, "retransmit")
	streams := c.Streams
	checked, err := c.complete(c.fileCommand, overrides)
	c.Streams = streams
	return checked, err
}

// A loader applies a file and a command line to the default settings.
type loader struct {
	*Config
	otherCommands []string // also read this kind of file, so their keys cause no warning
}

// read returns the defaults, and the settings of the file if one is named.
func read(file string) (*loader, error) {
	c := &loader{Config: New(), otherCommands: []string{"status"}} // Status finds its node in any file.
	if file == "" {
		return c, nil
	}
	faults := c.readFile(file)
	if c.hasChannelsOfReplay() {
		c.fileCommand = "replay"
	}
	return c, faults.err()
}

// complete applies the overrides, and checks the settings of a command.
func (c *loader) complete(command string, overrides []Override) (*Config, error) {
	c.command = command
	// A command such as verify may be given the file of a capture. It then must not run the channels of that file.
	runsFile := command == c.fileCommand || c.servesFile(command, overrides)
	c.findLogins()                  // It remembers the logins of the file, before the command line can replace them.
	c.keepKeysOf(command, runsFile) // It resets the keys that are meant for other commands.
	for _, o := range overrides {
		if err := c.override(command, o); err != nil {
			return nil, Faults{place{}.fault(o.Key, o.Flag+err.Error())}
		}
	}
	var err error
	c.archiveOfShell, err = expandHome(os.Getenv("MOLDTAPE_ARCHIVE"))
	if err != nil && c.Archive == "" {
		return nil, Faults{{Path: "archive", Text: "MOLDTAPE_ARCHIVE: " + err.Error()}}
	}
	if faults := c.findFramings(); len(faults) > 0 { // The command line may have changed the key feed.
		return nil, faults.err()
	}
	c.Hours = c.hours()
	c.Listed = c.Channels                 // Listed keeps the channels of the file, even if the command does not run them.
	if !runsFile && command != "import" { // An import uses the names, feeds and lines of the channels.
		c.Channels = nil
	}
	c.applyServe()            // The key serve enables the venues' protocols, snapshots and live books.
	c.warnOfGuards(overrides) // Guards are the keys that protect a server or a client, such as passwords.
	if command == "capture" && len(c.Channels) == 0 {
		if len(c.Defaults.Lines) == 0 {
			return nil, Faults{{Path: "channels", Text: "--line is required, or a configuration file with channels: want GROUP:PORT, such as 239.255.0.1:26400"}}
		}
		c.Channels = []Channel{c.Defaults} // The flags describe the only channel.
	}
	return c.Config, checker{c.Config}.check().err()
}

// override applies o. The text of the error follows the name of the flag.
func (c *loader) override(command string, o Override) error {
	key, known := c.Key(o.Key)
	switch {
	case !known:
		return fmt.Errorf(": there is no such key; `moldtape config keys` lists the keys")
	case !key.UsedBy(command) && o.Key != "interface": // --interface is a flag of all commands.
		return fmt.Errorf(": %s does not use this key; it is for %s", command, strings.Join(key.Commands, ", "))
	case len(c.Channels) > 0 && (o.Key == "name" || o.Key == "lines"):
		return fmt.Errorf(": the configuration file already lists the channels; add the channel there")
	}
	// The targets are the fields to set, by their path. A key of a channel is set in the defaults and in every channel.
	targets := map[string]Field{o.Key: key}
	if key.Section == "Channel" {
		targets = map[string]Field{"defaults." + o.Key: key}
		for i := range c.Channels {
			targets[channelPath(i, o.Key)], _ = Find(c.Channels[i].Keys(), o.Key)
		}
	}
	for path, f := range targets {
		at, isSet := c.places[path]
		isFirstFlag := !isSet || at.file != ""
		if isFirstFlag {
			f.value.SetZero() // The first value on the command line replaces a list of the file.
		} else if !f.IsList() {
			return fmt.Errorf(": the key is given twice, first by %s; want it once", at.name)
		}
		if err := f.Set(o.Value); err != nil {
			return fmt.Errorf(" %q: %w", f.shown(o.Value), err)
		}
		c.places[path] = place{name: o.Flag}
	}
	return nil
}

func channelPath(i int, key string) string { return fmt.Sprintf("channels[%d].%s", i, key) }

// faultf describes a wrong key, at the place where the user set it: in the channel, else in the defaults, else at the
// channel's entry. The text begins with the name of the key or flag, so format begins with ": " or a space.
func (c *Config) faultf(path, format string, args ...any) Fault {
	parent, key, ofChannel := strings.Cut(path, ".")
	if !ofChannel {
		key = path
	}
	at := cmp.Or(c.places[path], c.places["defaults."+key], c.places[parent])
	return at.fault(path, cmp.Or(at.name, key)+fmt.Sprintf(format, args...))
}

// Wrong returns the error for a key whose value turned out to be unusable, such
// as the name of a missing file. The key of a channel is looked up in Defaults.
func (c *Config) Wrong(key string, err error) error {
	return Faults{c.faultf(key, ": %v", err)}
}

// MarshalJSON returns the settings that a capture would use, or a replay if the file is for one.
func (c *Config) MarshalJSON() ([]byte, error) {
	object := func(keys []Field) map[string]any {
		values := map[string]any{}
		for _, f := range keys {
			if f.UsedBy(c.fileCommand) {
				values[f.Name] = f.effective()
			}
		}
		return values
	}
	var channels []any
	for i := range c.Channels {
		channels = append(channels, object(c.Channels[i].Keys()))
	}
	top := object(c.Keys())
	top["channels"] = channels
	return json.Marshal(top)
}

// DefaultKeys returns all keys with their default values. They are shared, so nobody may set one.
var DefaultKeys = sync.OnceValue(func() []Field { return New().AllKeys() })
