// Package config defines, reads and checks the settings of moldtape.
//
// The struct Config is the only list of configuration keys. The file, --set, the
// flags that set a key, "config keys" and the reference all come from
// its tags. Field describes the tags.
//
// Load applies the defaults, the file and the command line, in that order, and checks the result. The methods
// of Config then turn the keys into the options of the packages that do the work.
//
// # The file
//
// The file is one YAML document. The keys of Config stand at the top level, and
// the keys of Channel stand below these two:
//
//	defaults:   settings for every channel
//	channels:   a list; each entry has a name, lines, and its own settings
//
// Anchors and the merge key << work. A key x-NAME at the top level only holds anchors.
//
// Values are written as on the command line. A key that can be repeated is a
// list, and the list of a channel replaces the list in defaults. The command
// line overrides the file, for all channels.
//
// # Whose file it is
//
// A file with channels describes one node. That is a replay if no channel has lines and some have a destination or a server,
// and else a capture. The command retransmit serves the channels of either kind, unless its command line names the servers.
//
// Other commands may be given the file of a capture too, as in "moldtape verify --config node.yaml". Except for status, they
// take from it only the Common, Bucket and Evidence keys, the trading hours, and the keys that protect something (guards.go).
package config

import (
	_ "embed"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// Example is a configuration file for a capture node with two channels.
//
//go:embed example.yaml
var Example []byte

// Config holds all settings. A key without a default is zero or nil until it is set.
type Config struct {
	Common
	Bucket
	Evidence  `for:"capture sign"`
	Storage   `for:"capture"`
	Node      `for:"capture"`
	Web       `for:"capture retransmit replay status"`
	Requests  `for:"capture retransmit publish replay"`
	Snapshots `for:"retransmit replay"`
	Streams   `for:"capture retransmit"`
	Live      `for:"retransmit"`
	Replay    `for:"replay"`
	Publish   `for:"publish"`
	Listen    `for:"listen"`

	// Host is the machine of the command. The file cannot set it.
	Host Host

	// Defaults apply to every channel. Commands other than capture read them directly.
	Defaults Channel
	// Channels are those of the file. Without any, capture records Defaults as its only channel.
	Channels []Channel
	// Listed are the channels of the file, even if the command does not run them and Channels is empty.
	// They give their names to the channels in a capture file.
	Listed []Channel

	// Feeds are the framings that the file describes.
	Feeds []feed.Framing

	// Hours has the calendars of Defaults and Channels, also for a command that takes no other key of a channel.
	Hours store.Hours

	// Source is "COMMAND FILE" if a file lists the channels, and else empty. The archive stores it with the trading hours, to
	// show where they came from.
	Source string

	// Opener opens books with the keys schema and market_depth.
	Opener *books.Opener

	// BookChanges counts the reloads that have changed those keys; see PrepareReload.
	BookChanges int

	// Warnings name ignored keys, and settings that are valid but may work badly.
	Warnings []Fault

	remotes     map[Unicast]mcast.Remote // the host names of a capture, which its channels look up only once
	command     string                   // the command that is running, such as "verify"
	fileCommand string                   // the command that the channels of the file are for: capture or replay
	places      map[string]place         // where each key was set, by its path, such as channels[2].lines
	process     processState             // what outlives a reload, such as the total rate of requests

	isFileOfOtherNode bool // The file has channels, but the command does not run them.
	logins            []fileLogin
	archiveOfShell    string // $MOLDTAPE_ARCHIVE
}

// Common are the keys of all commands.
type Common struct {
	Archive   string `name:"archive" arg:"DIR" help:"The archive, or s3://BUCKET/PREFIX. Default: $MOLDTAPE_ARCHIVE, else ./archive."`
	Zone      Zone   `name:"tz" help:"The time zone of typed times and of tables. The default is the system's."`
	LogLevel  string `name:"log_level" default:"info" oneof:"debug|info|warn|error" help:"The lowest level that is logged."`
	LogFormat string `name:"log_format" default:"text" oneof:"text|json" help:"The format of the log on stderr."`
	MinFree   *Size  `name:"min_free" help:"Leave this much of the disk free. A capture pauses, and other commands fail. The default is 1GiB, or 5 % of a small disk."`
}

// Storage are the keys that control how a capture writes its archive.
type Storage struct {
	Sync        time.Duration `name:"sync" default:"50ms" help:"Sync received messages to disk within this time."`
	SegmentSize Size          `name:"segment_size" default:"1280MiB" range:"16KiB.." help:"Seal the journal when it has this size."`
	SegmentTime time.Duration `name:"segment_time" default:"1h" help:"Seal the journal when it has this age. With 0, only the size counts."`
	QueueBytes  Size          `name:"queue_bytes" default:"64MiB" range:"4MiB.." help:"Buffer this much while the disk is slow."`
	Keep        time.Duration `name:"keep" range:"1ms.." help:"Delete segments that were sealed this long ago, such as 90d."`
	MaxBytes    Size          `name:"max_bytes" range:"1.." help:"Delete the oldest segments when the archive exceeds this size. Give each line a source= first."`
}

// Bucket are the keys of an object store.
type Bucket struct {
	URL        string        `name:"bucket" arg:"URL" for:"capture import repair prune hold release sign restore" help:"Upload sealed segments to this s3://BUCKET/PREFIX."`
	KeepLocal  time.Duration `name:"keep_local" range:"1ms.." for:"capture import repair prune hold release sign restore" help:"Delete local copies of this age that the bucket holds, such as 7d."`
	ObjectLock time.Duration `name:"object_lock" range:"1s.." for:"capture import repair prune hold release sign" help:"Lock each new object for this time, such as 7y. Nobody can undo it."`
	Encryption string        `name:"encryption" arg:"KIND" help:"Make the store encrypt each new object: sse-s3, sse-kms, or sse-kms:KEY."`
	CacheSize  Size          `name:"cache_size" default:"1GiB" help:"Cache this much of a bucket on disk. With 0, only memory is used."`
}

// Evidence are the keys of "evidence sign". A capture signs nothing, and uses them only to monitor that this command is run.
type Evidence struct {
	EvidenceKey string `name:"evidence_key" guards:"client" arg:"FILE" help:"Sign statements with this private Ed25519 key of ssh-keygen."`
	EvidenceTSA TSAURL `name:"evidence_tsa" arg:"URL" help:"Stamp statements at this timestamp authority (RFC 3161)."`
}

// Node are the keys of a capture node as a whole.
type Node struct {
	UntilEnd   bool          `name:"until_end" help:"Stop when every session has ended and is repaired."`
	EndTimeout time.Duration `name:"end_timeout" for:"capture listen" help:"Exit with 1 after this time without a packet. For listen, only its session counts."`
	Serve      bool          `name:"serve" for:"capture retransmit" help:"Serve each channel in its venue's protocol, with its snapshots and live books."`
	Strict     bool          `name:"strict" for:"capture import listen replay" help:"Exit with 1 if messages are lost or in doubt."`
	HTTP       Address       `name:"http" for:"capture retransmit replay status" help:"Serve the web console and HTTP here."`
	Pprof      bool          `name:"pprof" needs:"http" help:"Serve Go profiles at /debug/pprof/."`
	RX         string        `name:"rx" default:"auto" oneof:"auto|udp|ring" for:"capture listen" help:"The receive method. A ring needs less CPU time, but CAP_NET_RAW. On arm64, auto selects udp."`
	RXRing     Size          `name:"rx_ring" range:"4MiB..1GiB" for:"capture listen" help:"The memory that an interface's receive ring gets for each 64 groups. The default is 32MiB, or 256MiB in a systemd service."`
	AckKey     string        `name:"ack_key" guards:"server" arg:"FILE" needs:"ack quorum" for:"capture publish" help:"Sign and check acknowledgements with this key of 16 to 4096 bytes."`
}

// Web are the keys that protect the HTTP port, and those of its clients.
type Web struct {
	HTTPConfig   string     `name:"http_config" guards:"server" arg:"FILE" needs:"http" for:"capture retransmit replay status console demo" help:"Take TLS and passwords from this web configuration file of Prometheus."`
	HTTPHosts    []HostName `name:"http_hosts" guards:"server" needs:"http" for:"capture retransmit replay console demo" help:"Also answer requests for this DNS name."`
	HTTPMessages bool       `name:"http_messages" needs:"http" for:"capture retransmit console demo" help:"Serve messages and pcaps to every HTTP client, also without a password."`
	HTTPLogin    string     `name:"http_login" guards:"client" arg:"FILE" for:"retransmit status" help:"Log in to the node with the line USER:PASSWORD in this file."`
	HTTPCA       string     `name:"http_ca" guards:"client" arg:"FILE" for:"retransmit status" help:"Connect to the node with TLS, and trust only these PEM certificates."`
}

// Requests are the keys of a request server.
type Requests struct {
	RetransmitListen Service        `name:"retransmit_listen" arg:"ADDR" help:"Answer retransmission requests on this address."`
	Allow            []netip.Prefix `name:"allow" guards:"server" for:"capture retransmit publish replay console demo" help:"Serve this network. Without it or passwords, only loopback is served."`
	MTU              int            `name:"mtu" default:"1500" range:"128..65535" help:"The largest IP packet in bytes, unless one message needs more."`
	RatePerClient    *float64       `name:"rate_per_client" guards:"server" range:"0..1e9" help:"The most answers per second to one client; 0 is no limit. The default is 2,000, or 20,000 for a local client."`
	RateTotal        float64        `name:"rate_total" guards:"server" default:"200000" range:"0..1e9" help:"The most answers per second to all clients; 0 is no limit."`
	VenueLimits      bool           `name:"venue_limits" default:"true" needs:"retransmit_listen" for:"capture retransmit replay" help:"Apply the window and the quotas of a venue's protocol."`
}

// Snapshots are the keys of a venue's snapshot service.
type Snapshots struct {
	SnapshotListen []SnapshotPort `name:"snapshot_listen" arg:"[UNIT@]ADDR" help:"Serve snapshots here: Nasdaq's GLIMPSE, or Cboe's spin server."`
	SnapshotGroup  SnapshotGroups `name:"snapshot_group" arg:"G:P" help:"Send NYSE's refreshes, or the price books of CME, to this group."`
}

// Streams are the keys of a server of recovery streams.
type Streams struct {
	RecoveryListen  Address `name:"recovery_listen" help:"Serve recovery streams (SoupBinTCP) on this TCP address."`
	RecoveryReaders int     `name:"recovery_readers" default:"1024" range:"1..65536" needs:"recovery_listen" help:"The most connections at one time. If all are in use, each host gets an equal share."`
	RecoveryUsers   string  `name:"recovery_users" guards:"server" arg:"FILE" needs:"recovery_listen" help:"Accept only these logins, one USER:SALT:HASH per line."`
	RecoveryTLSCert string  `name:"recovery_tls_cert" guards:"server" arg:"FILE" needs:"recovery_listen recovery_tls_key" help:"Serve TLS with this PEM certificate."`
	RecoveryTLSKey  string  `name:"recovery_tls_key" guards:"server" arg:"FILE" needs:"recovery_tls_cert" help:"The PEM key of that certificate."`
}

// Live are the keys of the live order books at /live.
type Live struct {
	Relay       string `name:"relay" arg:"URL" needs:"http" help:"Take the live books from ws[s]://HOST:PORT/live, and use no archive."`
	LiveClients int    `name:"live_clients" default:"2000" range:"1..65536" needs:"http" for:"capture retransmit" help:"The most book clients of /live at one time."`
}

// Replay are the keys of the replay command.
type Replay struct {
	TTL *int `name:"ttl" range:"0..255" for:"capture replay publish retransmit" help:"The TTL of multicast packets. The default is 1, or 0 on a loopback interface."`

	StartAt       span.Time     `name:"start_at" help:"Start at this time: 09:30 (today) or RFC 3339."`
	Paused        bool          `name:"paused" help:"Start paused. Resume with the space key, or with POST /resume."`
	Packets       string        `name:"packets" default:"original" oneof:"original|repack" help:"Send the packets as recorded, or fill them up to the MTU."`
	CatchUp       Factor        `name:"catch_up" default:"2" help:"A late replay runs this much faster until it is on time: 1.01..1000, or max."`
	Spin          string        `name:"spin" default:"auto" oneof:"auto|always|never" help:"How to wait for a packet's time. With always, the replay uses a whole core."`
	ReadAhead     Size          `name:"read_ahead" default:"16MiB" range:"1MiB..1TiB" help:"Decode this much before the start, and keep that lead. More helps a burst that is faster than the decoding."`
	TX            string        `name:"tx" default:"udp" oneof:"udp|packet" help:"The send method. Raw frames (packet) need CAP_NET_RAW and less CPU time, but bypass this host's firewall and receivers."`
	MaxLateness   time.Duration `name:"max_lateness" help:"Exit with 1 at the end if a packet was later than this."`
	ImpairLog     string        `name:"impair_log" arg:"FILE" help:"List each impaired packet in this file, as one line of JSON."`
	RequestWindow uint64        `name:"request_window" needs:"retransmit_listen" help:"Answer requests for only this many of the newest messages."`
}

// Publish are the keys of the publish command.
type Publish struct {
	AckListen   Address        `name:"ack_listen" needs:"quorum" help:"Receive the acknowledgements of archives on this UDP address."`
	AckAllow    []netip.Prefix `name:"ack_allow" guards:"server" needs:"quorum" help:"Accept acknowledgements only from this network. Without it or ack_key, only loopback is accepted."`
	Quorum      int            `name:"quorum" range:"1..64" needs:"ack_listen" help:"Report which messages this many archives hold durably."`
	Gate        bool           `name:"gate" needs:"quorum" help:"Send End of Session only when the quorum holds every message."`
	GateTimeout time.Duration  `name:"gate_timeout" default:"10m" needs:"gate" help:"Exit with 1 if the quorum needs messages that left the ring, and no archive advances for this time; 0 is never."`
}

// Listen are the keys of the listen command.
type Listen struct {
	BufferBytes    Size          `name:"buffer_bytes" default:"64MiB" range:"64KiB..1TiB" help:"The size of the buffer for messages behind a gap. It has a reserve of 64MiB."`
	RecoveryBudget time.Duration `name:"recovery_budget" default:"1m" range:"1ms.." needs:"recovery" help:"Wait this long for an unreachable recovery stream before a gap becomes a hole. A full buffer ends the wait."`
	SnapshotBytes  Size          `name:"snapshot_bytes" default:"1GiB" range:"1.." help:"Exit with 1 if the snapshot is larger than this."`
}

// Channel are the keys of one channel.
type Channel struct {
	Name      ChannelName        `name:"name" default:"default" help:"Your name for the feed."`
	Feed      string             `name:"feed" arg:"NAME" default:"moldudp64" help:"A framing from moldtape config feeds, or NAME/loop for its snapshots."`
	Lines     []capture.Line     `name:"lines" help:"A group or unicast IP: ADDR:PORT[,interface=NAME][,source=ADDR]...[,tap][,standby]."`
	Interface string             `name:"interface" arg:"NAME" for:"capture listen publish repair replay retransmit" help:"The network interface for multicast."`
	Sessions  []moldcast.Session `name:"sessions" help:"Record only this session."`
	Start     string             `name:"start" oneof:"beginning|live" help:"The default is beginning if gaps can be repaired."`
	Schemas   []string           `name:"schema" arg:"FILE" for:"capture import book console cat export replay conformance retransmit show" help:"The venue's XML schema of an SBE feed. A capture or an import stores it."`

	TimeSource      string `name:"timestamps" default:"host" oneof:"host|nic|metamako|hpt|arista" for:"capture import" help:"Where arrival times are taken: by the host, its network card, or a switch."`
	TimestampOffset Offset `name:"timestamp_offset" for:"capture import" help:"Add this to those times. With -37s, a clock that counts TAI gives UTC."`

	Hours    hours.Week      `name:"hours" arg:"HOURS" for:"capture import hours verify sign export show cat book console replay conformance diff repair hold release" help:"The trading hours, such as Mon-Fri 09:30-16:00 America/New_York."`
	Holidays []hours.Holiday `name:"holidays" arg:"DATE" for:"capture import hours verify sign export show cat book console replay conformance diff repair hold release" help:"A date without trading, or with its early close: 2026-11-27 13:00."`
	Units    *hours.Units    `name:"units" arg:"UNITS" for:"capture import hours verify sign export show cat book console replay conformance diff repair hold release" help:"The units that must arrive, such as 1-4,7. The default is those of the last trading day."`

	SessionLasts string `name:"session_lasts" oneof:"day|week|name" for:"capture import" help:"How long the venue keeps one numbering. After a long outage, that decides whether the recording continues. The default is the feed's."`

	RequestServers    []Server      `name:"request_server" for:"capture listen" help:"A request server: HOST:PORT or source:PORT, then [,window=N] and what the feed needs."`
	GapTimeout        time.Duration `name:"gap_timeout" default:"10s" range:"1ms.." for:"capture listen repair" help:"Request a gap for this long before it becomes a hole."`
	RequestRate       int           `name:"request_rate" default:"20000" range:"1..1000000" help:"The most requests per second."`
	OnLoss            string        `name:"on_loss" default:"record" oneof:"record|stall" help:"After gap_timeout, record a hole, or continue to request the gap."`
	Recovery          []Peer        `name:"recovery" for:"capture listen" help:"Fetch long gaps from this recovery stream."`
	RecoveryThreshold uint64        `name:"recovery_threshold" default:"10000" range:"1.." for:"capture listen" help:"A gap is long if it has more messages than this."`
	RecoveryLogin     string        `name:"recovery_login" guards:"client" arg:"FILE" needs:"recovery" for:"capture listen repair" help:"Log in to recovery streams with the line USER:PASSWORD in this file."`
	RecoveryTLS       bool          `name:"recovery_tls" guards:"client" needs:"recovery" for:"capture listen repair" help:"Connect to recovery streams with TLS."`
	RecoveryTLSCA     string        `name:"recovery_tls_ca" guards:"client" arg:"FILE" needs:"recovery" for:"capture listen repair" help:"Connect with TLS, and trust only these PEM certificates."`
	Ack               []Unicast     `name:"ack" help:"Acknowledge durable messages to this publisher."`

	RetransmitListen Service `name:"retransmit_listen" arg:"ADDR" for:"capture retransmit replay" help:"Answer requests for only this channel on this address."`
	RecoveryListen   Address `name:"recovery_listen" for:"capture retransmit" help:"Serve recovery streams of only this channel on this TCP address."`

	To             []netip.AddrPort `name:"to" for:"replay" help:"Replay the channel to these groups or unicast IPs, as lines A and B."`
	SnapshotListen []SnapshotPort   `name:"snapshot_listen" arg:"[UNIT@]ADDR" for:"capture retransmit replay" help:"Serve snapshots of only this channel here."`
	SnapshotGroup  SnapshotGroups   `name:"snapshot_group" arg:"G:P" for:"capture retransmit replay" help:"Send snapshots of only this channel to this group."`

	HeartbeatInterval time.Duration `name:"heartbeat_interval" range:"1ms..1m" for:"capture conformance publish replay" help:"The time between heartbeats. A line is silent after three of them. The default is the feed's."`
	RecordLines       bool          `name:"record_lines" help:"Also keep each line as received, in the channels NAME.A and NAME.B."`
	Books             bool          `name:"books" for:"capture import retransmit" help:"Store checkpoints of the last four days, so that their order books open at once."`
	MarketDepth       int           `name:"market_depth" range:"1..25" for:"capture import book console export replay conformance retransmit show" help:"The depth of a CME book without a recorded definition. Default: assume 10."`

	Framing feed.Framing // is the one that Feed names; Load sets it
}

// Keys returns the keys at the top level of a file, bound to c.
func (c *Config) Keys() []Field { return Fields(c) }

// Keys returns the keys of a channel, bound to c.
func (c *Channel) Keys() []Field { return fieldsOf(c, "Channel", "capture") }
