package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

const maxFileSize = 4 << 20 // bytes

// quotedWord matches the part of the file that a YAML error repeats. That is removed, because it may be a secret: YAML
// reads a password that begins with * as an alias.
var quotedWord = regexp.MustCompile(` '[^' ]{2,}'`)

// ownKeys are the keys that differ for each channel, so the section defaults cannot have them.
var ownKeys = []string{"name", "lines", "to", "retransmit_listen", "recovery_listen", "snapshot_listen", "snapshot_group"}

// readFile reads at most limit bytes. A longer file is an error.
func readFile(name string, limit int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s is longer than %d bytes", name, limit)
	}
	return data, err
}

// A decoder applies a YAML document to a Config. It walks the nodes itself instead of unmarshalling into the struct, for
// two reasons. It reports every fault with its line and column. And it parses each value from its text, as the command line
// does, so that YAML cannot turn a session name that looks like a number into one.
//
// The loader is the Config that is being built. Each of its keys is a Field, whose Set parses a text and stores the value. The
// decoder also records in config.places where each key was set, so that later checks can name its line.
type decoder struct {
	config *loader
	file   string
	faults Faults
	merged map[*yaml.Node][]*yaml.Node // caches the results of pairs; an entry is nil while its mapping is being merged
}

// readFile applies the configuration file, and returns all its faults.
func (c *loader) readFile(name string) Faults {
	data, err := readFile(name, maxFileSize)
	if err != nil {
		return Faults{{Text: "the configuration file cannot be read: " + err.Error()}}
	}
	d := &decoder{config: c, file: name, merged: map[*yaml.Node][]*yaml.Node{}}
	start := &yaml.Node{Line: 1, Column: 1}
	// A good file has exactly one document, so the second Decode must return io.EOF.
	var first, second yaml.Node
	documents := yaml.NewDecoder(bytes.NewReader(data))
	if err = documents.Decode(&first); err == nil {
		err = documents.Decode(&second)
	}
	var syntax *yaml.LoadError
	switch {
	case err == nil:
		d.faultf(&second, "", "the file has a second document; want one")
	case errors.As(err, &syntax) && strings.HasPrefix(syntax.Message, "unknown anchor"):
		d.faultf(&yaml.Node{Line: syntax.Mark.Line, Column: syntax.Mark.Column}, "", "this *NAME has no anchor; write &NAME above its first use")
	case errors.As(err, &syntax):
		d.faultf(&yaml.Node{Line: syntax.Mark.Line, Column: syntax.Mark.Column}, "", "this is not YAML: %s", quotedWord.ReplaceAllString(syntax.Message, ""))
	case !errors.Is(err, io.EOF):
		d.faultf(start, "", "this is not YAML: %v", err)
	case len(first.Content) == 0:
		d.faultf(start, "", "the file is empty; `moldtape config example` prints one")
	default:
		d.document(first.Content[0])
	}
	return d.faults
}

func (d *decoder) place(n *yaml.Node, name string) place {
	return place{file: d.file, line: max(n.Line, 1), column: max(n.Column, 1), name: name}
}

func (d *decoder) faultf(n *yaml.Node, path, format string, args ...any) {
	d.faults = append(d.faults, d.place(n, "").fault(path, fmt.Sprintf(format, args...)))
}

// document reads the top level, then feeds, defaults and channels. Each channel begins as a copy of the defaults.
func (d *decoder) document(root *yaml.Node) {
	c := d.config
	sections := d.mapping(root, "", c.Keys(), "feeds", "defaults", "channels")
	for i, item := range d.list(sections["feeds"], "feeds") {
		d.addFeed(item, fmt.Sprintf("feeds[%d]", i))
	}
	if n := sections["defaults"]; n != nil {
		d.mapping(n, "defaults.", slices.DeleteFunc(c.Defaults.Keys(), func(f Field) bool {
			return slices.Contains(ownKeys, f.Name)
		}))
	}
	for i, item := range d.list(sections["channels"], "channels") {
		channel := c.Defaults
		channel.Name = ""
		c.places[fmt.Sprintf("channels[%d]", i)] = d.place(item, "")
		d.mapping(item, channelPath(i, ""), channel.Keys())
		c.Channels = append(c.Channels, channel)
	}
	d.faults = append(d.faults, c.findFramings()...)
}

// mapping sets the keys of n. prefix is the path of n, such as "defaults.", or "" at the top level. sections are further names
// that n may have. The result has the value of each name, so that the caller can read these sections.
func (d *decoder) mapping(n *yaml.Node, prefix string, keys []Field, sections ...string) map[string]*yaml.Node {
	values := map[string]*yaml.Node{}
	for pair := range slices.Chunk(d.pairs(n, strings.TrimSuffix(prefix, ".")), 2) {
		key, value := pair[0], resolved(pair[1])
		holdsAnchors := prefix == "" && strings.HasPrefix(key.Value, "x-")
		switch f, known := Find(keys, key.Value); {
		case values[key.Value] != nil:
			d.faultf(key, prefix+Shown(key.Value), "%s is set twice", Shown(key.Value))
		case known:
			d.setting(value, prefix+key.Value, f)
		case holdsAnchors, slices.Contains(sections, key.Value): // These are allowed, but set nothing here.
		case prefix == "" && hasAnchor(pair[1]):
			d.faultf(key, Shown(key.Value), "%s; a key that only holds anchors must begin with x-", d.misplaced(key.Value, prefix))
		default:
			d.faultf(key, prefix+Shown(key.Value), "%s", d.misplaced(key.Value, prefix))
		}
		values[key.Value] = value
	}
	return values
}

func hasAnchor(n *yaml.Node) bool { return n.Anchor != "" || slices.ContainsFunc(n.Content, hasAnchor) }

// misplaced explains a key that is not accepted below prefix.
func (d *decoder) misplaced(name, prefix string) string {
	switch key, known := d.config.Key(name); {
	case !known:
		return fmt.Sprintf("there is no key %.64q; `moldtape config keys` lists the keys", Shown(name))
	case key.Section != "Channel":
		return name + " is a key of the node; move it to the top level"
	case prefix == "" && !slices.Contains(ownKeys, name):
		return name + " is a key of a channel; move it below defaults or channels"
	}
	return name + " differs for each channel; move it below channels"
}

// pairs returns the keys and values of a mapping in turn, with those that << merges into it.
func (d *decoder) pairs(n *yaml.Node, path string) []*yaml.Node {
	n = resolved(n)
	if n.Kind != yaml.MappingNode {
		d.faultf(n, path, "want lines of the form KEY: VALUE")
		return nil
	}
	pairs, isKnown := d.merged[n]
	if !isKnown {
		d.merged[n] = nil
		pairs = d.merge(n, path)
		d.merged[n] = pairs
	}
	if pairs == nil { // n is still being merged, so this is a cycle.
		d.faultf(n, path, "<< merges this mapping into itself; name another anchor")
	}
	return pairs
}

// merge follows yaml.org/type/merge.html: the mapping's own keys win, and then those of the earlier source.
func (d *decoder) merge(n *yaml.Node, path string) []*yaml.Node {
	pairs := []*yaml.Node{} // It is never nil, because that marks a cycle.
	isSet := map[string]bool{}
	var sources []*yaml.Node
	for pair := range slices.Chunk(n.Content, 2) {
		key, value := resolved(pair[0]), resolved(pair[1])
		switch {
		case key.Value != "<<":
			pairs = append(pairs, key, pair[1])
		case isSet["<<"]:
			d.faultf(key, path, "<< is set twice; want one list, such as <<: [*a, *b]")
		case value.Kind == yaml.SequenceNode:
			sources = value.Content
		default:
			sources = pair[1:]
		}
		isSet[key.Value] = true
	}
	for _, source := range sources {
		// With a copy, a key that this source has twice is passed on twice, and mapping reports it.
		earlier := maps.Clone(isSet)
		for pair := range slices.Chunk(d.pairs(source, path), 2) {
			if name := pair[0].Value; !earlier[name] {
				pairs = append(pairs, pair...)
				isSet[name] = true
			}
		}
	}
	return pairs
}

// list returns the items of a list. n is nil if the list is absent.
// The alias of another list stands for its items, because YAML cannot merge lists.
func (d *decoder) list(n *yaml.Node, path string) (items []*yaml.Node) {
	if n == nil {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		d.faultf(n, path, "%s: want a list, such as [a, b]", path)
		return nil
	}
	for _, item := range n.Content {
		if item.Alias != nil && item.Alias.Kind == yaml.SequenceNode {
			items = append(items, item.Alias.Content...)
		} else {
			items = append(items, item)
		}
	}
	return items
}

// setting sets one key from its node, and remembers its place for later errors.
func (d *decoder) setting(n *yaml.Node, path string, f Field) {
	d.config.places[path] = d.place(n, f.Name)
	// An empty allow list admits nobody, so it must stay distinct from a key that is not set.
	isEmpty := n.Tag == "!!null" || n.Kind == yaml.SequenceNode && len(d.list(n, path)) == 0
	if isEmpty && f.listsNetworks() {
		f.value.Set(reflect.ValueOf([]netip.Prefix{}))
		return
	}
	items := []*yaml.Node{n}
	if f.IsList() {
		f.value.SetZero()
		items = d.list(n, path)
	}
	// YAML reads [HOST:PORT,window=5] as two items, which the user cannot have meant. FlowStyle is a list in brackets.
	hasOptions := slices.Contains([]string{"request_server", "lines", "snapshot_listen"}, f.Name)
	if i := slices.IndexFunc(items, isLoneOption); hasOptions && i > 0 && n.Style&yaml.FlowStyle != 0 {
		d.faultf(items[i], path, `%s: a comma divides this list; put each address with its options in quotes, as in ["HOST:PORT,NAME=VALUE"]`, f.Name)
		return
	}
	for _, item := range items {
		item = resolved(item)
		text := item.Value
		switch {
		case f.Name == "lines" && item.Kind == yaml.MappingNode:
			text = lineText(d.pairs(item, path))
		case f.Name == "units" && item.Kind == yaml.SequenceNode:
			text = joined(item)
		case item.Kind != yaml.ScalarNode || item.Tag == "!!null":
			d.faultf(item, path, "%s: want one value; omit the key to use its default", f.Name)
			continue
		}
		if err := f.Set(text); err != nil {
			d.faultf(item, path, "%s %.100q: %v", f.Name, f.shown(text), err)
		}
	}
}

// isLoneOption reports whether an item of a list is NAME=VALUE without quotes.
func isLoneOption(n *yaml.Node) bool { return n.Style == 0 && strings.Contains(n.Value, "=") }

// lineText converts {group: G:P, interface: NAME} to G:P,interface=NAME. A list repeats its option.
func lineText(pairs []*yaml.Node) string {
	var text string
	for pair := range slices.Chunk(pairs, 2) {
		key, value := pair[0].Value, resolved(pair[1])
		switch {
		case key == "group":
			text = value.Value + text
		case value.Kind == yaml.SequenceNode && len(value.Content) > 0:
			for _, item := range value.Content {
				text += "," + key + "=" + resolved(item).Value
			}
		default:
			text += "," + key + "=" + value.Value
		}
	}
	return text
}

// joined converts [a, b] to a,b.
func joined(list *yaml.Node) string {
	var items []string
	for _, item := range list.Content {
		items = append(items, resolved(item).Value)
	}
	return strings.Join(items, ",")
}

// resolved returns the node that an alias refers to, or else n.
func resolved(n *yaml.Node) *yaml.Node {
	if n.Alias != nil {
		return n.Alias
	}
	return n
}
