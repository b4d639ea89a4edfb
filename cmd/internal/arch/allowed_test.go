package arch

// allowed lists the permitted imports between moldtape's packages, sorted within each
// folder. The packages in cmd are not listed: they may import all others.
var allowed = map[string][]string{
	"moldcast":                       {},
	"moldcast/admit":                 {"moldcast"},
	"moldcast/arbiter":               {"moldcast", "moldcast/counters", "moldcast/feed", "moldcast/gap", "moldcast/hist", "moldcast/linestats"},
	"moldcast/book":                  {"moldcast", "moldcast/itch"},
	"moldcast/capfile":               {"moldcast", "moldcast/capfile/binaryfile", "moldcast/capfile/ndjson", "moldcast/feed"},
	"moldcast/capfile/binaryfile":    {"moldcast"},
	"moldcast/capfile/ndjson":        {"moldcast"},
	"moldcast/counters":              {},
	"moldcast/feed":                  {"moldcast"},
	"moldcast/gap":                   {"moldcast", "moldcast/hist"},
	"moldcast/hist":                  {},
	"moldcast/impair":                {"moldcast"},
	"moldcast/itch":                  {"moldcast"},
	"moldcast/linestats":             {"moldcast", "moldcast/counters", "moldcast/hist"},
	"moldcast/listener":              {"moldcast", "moldcast/arbiter", "moldcast/gap", "moldcast/mcast", "moldcast/receiver", "moldcast/soup"},
	"moldcast/mcast":                 {"moldcast"},
	"moldcast/mcast/mcasttest":       {"moldcast", "moldcast/impair", "moldcast/mcast"},
	"moldcast/publisher":             {"moldcast", "moldcast/impair", "moldcast/mcast", "moldcast/quorum"},
	"moldcast/quorum":                {"moldcast"},
	"moldcast/receiver":              {"moldcast", "moldcast/arbiter", "moldcast/feed", "moldcast/gap", "moldcast/mcast", "moldcast/soup"},
	"moldcast/receiver/receivertest": {"moldcast", "moldcast/receiver", "moldcast/soup"},
	"moldcast/soup":                  {"moldcast"},
	"moldcast/testenv":               {},

	"store":                     {"moldcast", "store/internal/background", "store/internal/disk", "store/internal/history", "store/internal/identity", "store/internal/info", "store/internal/journal", "store/internal/ledger", "store/internal/record", "store/internal/segment", "store/internal/traffic", "store/internal/verdict", "store/internal/writeloop"},
	"store/block":               {"moldcast"},
	"store/bucket":              {"moldcast", "store", "store/compare", "store/internal/background", "store/internal/disk", "store/internal/history", "store/internal/identity", "store/internal/ledger", "store/internal/s3", "store/internal/segment", "store/internal/statement", "store/internal/verdict"},
	"store/bucket/s3test":       {},
	"store/cache":               {"moldcast", "store", "store/internal/disk", "store/internal/record"},
	"store/compare":             {"moldcast", "store", "store/internal/ledger", "store/internal/record"},
	"store/evidence":            {"moldcast", "store", "store/compare", "store/internal/background", "store/internal/disk", "store/internal/history", "store/internal/identity", "store/internal/ledger", "store/internal/statement", "store/internal/verdict", "store/verify"},
	"store/evidence/tsatest":    {},
	"store/internal/background": {},
	"store/internal/disk":       {"moldcast"},
	"store/internal/formattest": {"moldcast", "moldcast/testenv", "store/internal/disk"},
	"store/internal/history":    {"moldcast", "store/internal/disk", "store/internal/ledger", "store/internal/record", "store/internal/segment", "store/internal/verdict"},
	"store/internal/identity":   {"store/internal/disk", "store/internal/history"},
	"store/internal/info":       {"moldcast", "moldcast/feed", "store/internal/disk", "store/internal/history", "store/internal/verdict"},
	"store/internal/journal":    {"moldcast", "store/internal/background", "store/internal/disk", "store/internal/ledger", "store/internal/record"},
	"store/internal/ledger":     {"moldcast"},
	"store/internal/record":     {"moldcast", "store/block", "store/internal/disk", "store/internal/ledger"},
	"store/internal/s3":         {"store/internal/disk"},
	"store/internal/segment":    {"moldcast", "store/block", "store/internal/disk", "store/internal/ledger", "store/internal/record", "store/internal/traffic"},
	"store/internal/statement":  {"moldcast", "store/internal/disk", "store/internal/history", "store/internal/ledger", "store/internal/verdict"},
	"store/internal/storetest":  {"moldcast", "moldcast/testenv", "store", "store/internal/disk", "store/internal/formattest", "store/retention", "store/snapshot", "store/verify"},
	"store/internal/traffic":    {"moldcast", "store/internal/ledger", "store/internal/record"},
	"store/internal/verdict":    {"moldcast"},
	"store/internal/writeloop":  {"moldcast", "store/internal/background", "store/internal/disk", "store/internal/journal", "store/internal/ledger", "store/internal/record"},
	"store/report":              {"moldcast", "moldcast/feed", "store", "store/internal/disk", "store/internal/history", "store/internal/ledger", "store/internal/traffic", "store/retention", "store/snapshot"},
	"store/restore":             {"moldcast", "store", "store/cache", "store/internal/disk", "store/internal/history", "store/internal/ledger", "store/internal/segment"},
	"store/retention":           {"moldcast", "store", "store/cache", "store/internal/disk", "store/internal/history", "store/internal/ledger", "store/snapshot"},
	"store/snapshot":            {"moldcast", "store", "store/internal/disk", "store/internal/history", "store/internal/ledger", "store/internal/record"},
	"store/verify":              {"moldcast", "store", "store/compare", "store/internal/background", "store/internal/disk", "store/internal/history", "store/internal/ledger", "store/internal/segment", "store/internal/statement", "store/internal/verdict", "store/snapshot"},

	"capture":          {"moldcast", "moldcast/arbiter", "moldcast/feed", "moldcast/hist", "moldcast/linestats", "moldcast/mcast", "moldcast/quorum", "moldcast/receiver", "moldcast/soup", "store", "store/compare", "store/retention"},
	"capture/importer": {"capture", "moldcast", "moldcast/arbiter", "moldcast/capfile", "moldcast/capfile/binaryfile", "moldcast/capfile/ndjson", "moldcast/feed", "moldcast/gap", "moldcast/itch", "store", "store/compare"},
	"capture/repair":   {"moldcast", "moldcast/arbiter", "moldcast/feed", "moldcast/mcast", "moldcast/receiver", "moldcast/soup", "store", "store/compare", "store/report", "store/restore", "store/snapshot", "store/verify"},

	"retransmit":             {"moldcast", "moldcast/admit", "moldcast/counters", "moldcast/feed", "moldcast/mcast", "moldcast/soup", "store", "store/snapshot"},
	"retransmit/credentials": {"moldcast/soup"},

	"replay":              {"moldcast", "moldcast/feed", "moldcast/hist", "moldcast/impair", "moldcast/mcast", "replay/pace", "replay/steady", "store", "store/compare"},
	"replay/books":        {"moldcast", "moldcast/book", "moldcast/feed", "moldcast/itch", "store", "store/cache"},
	"replay/books/export": {"moldcast", "moldcast/book", "moldcast/capfile", "replay/books", "store"},
	"replay/books/live":   {"moldcast", "moldcast/admit", "moldcast/book", "replay/books", "store"},
	"replay/export":       {"moldcast", "moldcast/capfile", "moldcast/feed", "store"},
	"replay/pace":         {"moldcast"},
	"replay/remote":       {"moldcast", "replay", "replay/pace", "replay/steady"},
	"replay/steady":       {"moldcast", "store"},
}

// fenced lists third-party modules, and the only packages that may import them.
// "store/..." stands for store and all packages below it.
var fenced = map[string][]string{
	"github.com/cockroachdb/pebble":    {"store/..."},
	"github.com/digitorus/timestamp":   {"store/evidence/tsatest", "store/internal/statement"},
	"github.com/google/gopacket":       {"moldcast/capfile"},
	"github.com/gorilla/websocket":     {"replay/books/live"},
	"github.com/minio/minio-go":        {"store/bucket/s3test", "store/internal/s3"},
	"github.com/parquet-go/parquet-go": {"replay/books/export"},
	"github.com/spf13/cobra":           {"cmd/..."},
}

// A pure package must not use sockets, files, contexts or locks.
var pure = []string{
	"moldcast",
	"moldcast/admit",
	"moldcast/arbiter",
	"moldcast/book",
	"moldcast/counters",
	"moldcast/feed",
	"moldcast/gap",
	"moldcast/hist",
	"moldcast/impair",
	"moldcast/linestats",
	"moldcast/quorum",
	"moldcast/soup",
	"replay/pace",
	"store/block",
	"store/internal/ledger",
	"store/internal/verdict",
}

var impure = []string{"net", "os", "os/signal", "sync", "syscall", "context", "golang.org/x/sys/unix", "golang.org/x/net/ipv4", "net/http"}
