package cli

import (
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/manualtest"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/listener"
	"github.com/moldtape/moldtape/moldcast/publisher"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/books/live"
	"github.com/moldtape/moldtape/replay/conformance"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/backup"
	"github.com/moldtape/moldtape/store/calendar"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/evidence"
	"github.com/moldtape/moldtape/store/retention"
)

// jsonOutputs has a value of each type that a user gets as JSON.
var jsonOutputs = []struct {
	title string
	value any
}{
	{"ready event", node.Ready{}},
	{"sessions", store.Info{}},
	{"show", showReport{}},
	{"verify", verifyReport{}},
	{"status", httpd.Document{}},
	{"status.channels of capture", capture.Status{}},
	{"status.channels of retransmit", retransmit.ServedChannel{}},
	{"status of replay", replay.RemoteStatus{}},
	{"capture", node.Stopped{}},
	{"import", importer.Report{}},
	{"repair", repair.Report{}},
	{"replay", replay.Report{}},
	{"conformance", conformance.Report{}},
	{"book", books.Look{}},
	{"/live", live.Frame{}},
	{"show --bursts", inspect.Bursts{}},
	{"show --at", moment.Moment{}},
	{"export", export.Report{}},
	{"export --what", export.TableReport{}},
	{"diff", compare.Report{}},
	{"evidence sign", evidence.Signed{}},
	{"evidence export", evidence.Exported{}},
	{"hours", calendar.Corrected{}},
	{"audit", auditResult{}},
	{"backup", backup.Report{}},
	{"restore", backup.Restored{}},
	{"hold, release", holdResult{}},
	{"prune", retention.Report{}},
	{"snapshot", snapshotResult{}},
	{"config generate", config.Generated{}},
	{"publish", publisher.Summary{}},
	{"listen", listener.Summary{}},
	{"demo", demoReport{}},
	{"version", versionResult{}},
	{"bench", bench.Report{}},
	{"config keys", keyInfo{}},
	{"config feeds", feed.Properties{}},
	{"config check", checkResult{}},
}

// jsonSamples shows all fields of the types that encode themselves.
var jsonSamples = map[reflect.Type]any{
	reflect.TypeFor[moldcast.Hole]():  moldcast.Hole{Before: 1, After: 1},
	reflect.TypeFor[moldcast.Doubt](): moldcast.Doubt{State: moldcast.Accepted},
}

func TestReferenceListsEveryJSONField(t *testing.T) {
	var text string
	listed := jsonListing{}
	for _, output := range jsonOutputs {
		text += listed.item("- **"+output.title+"**", output.title, reflect.TypeOf(output.value))
	}
	manualtest.Check(t, "json", text)
}

// A jsonListing has the path at which each struct was first listed. Later places refer to it.
type jsonListing map[reflect.Type]string

// item returns a line with the fields of a struct, and the indented items of its objects.
func (o jsonListing) item(bullet, path string, t reflect.Type) string {
	if first, isListed := o[t]; isListed {
		return fmt.Sprintf("%s: as *%s*\n", bullet, first)
	}
	o[t] = path
	indent, _, _ := strings.Cut(bullet, "-")
	names, items := o.fields(indent+"  ", path, t)
	return strings.TrimSuffix(bullet+": "+strings.Join(names, ", "), ": ") + "\n" + items
}

func (o jsonListing) fields(indent, path string, t reflect.Type) (names []string, items string) {
	if sample, ok := jsonSamples[t]; ok {
		return fieldsOfSample(sample), ""
	}
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		element, brackets := elementOf(f.Type)
		isEmbedded := f.Anonymous && name == ""
		switch {
		case isEmbedded && o[element] != "":
			names = append(names, "all of *"+o[element]+"*")
		case isEmbedded:
			ownNames, ownItems := o.fields(indent, path, element)
			names = append(names, ownNames...)
			items += ownItems
		case name == "" || name == "-":
		case isObject(element):
			items += o.item(indent+"- `"+name+brackets+"`", path+"."+name, element)
		default:
			names = append(names, "`"+name+brackets+"`")
		}
	}
	return names, items
}

func fieldsOfSample(sample any) (names []string) {
	var fields map[string]any
	encoded, _ := json.Marshal(sample) // After an error, the reference differs.
	_ = json.Unmarshal(encoded, &fields)
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		names = append(names, "`"+name+"`")
	}
	return names
}

// elementOf removes pointers, lists and maps from a type. The brackets stand for the last two.
func elementOf(t reflect.Type) (element reflect.Type, brackets string) {
	own, isContainer := map[reflect.Kind]string{reflect.Pointer: "", reflect.Slice: "[]", reflect.Map: "{}"}[t.Kind()]
	if !isContainer || t.ConvertibleTo(reflect.TypeFor[[]byte]()) {
		return t, ""
	}
	element, brackets = elementOf(t.Elem())
	return element, own + brackets
}

// isObject reports whether the fields of t can be listed.
func isObject(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	encodesItself := p.Implements(reflect.TypeFor[json.Marshaler]()) || p.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	return t.Kind() == reflect.Struct && !encodesItself || jsonSamples[t] != nil
}
