// Package health is the one judgement of a node: which problems it has, how severe they are, and what to do.
// The command status, the metrics, /healthz, the console and the log only present it.
//
// A channel finds its own problems by the rules in package capture. Judge adds those of the
// recordings and of the host, and groups them, so that one cause is one entry for all channels.
package health

import (
	"slices"
	"time"
)

// Severity says how urgent a problem is.
type Severity string

// The severities.
const (
	Critical Severity = "critical" // Messages are lost now, or soon.
	Warning  Severity = "warning"  // Somebody must act, but the recording continues.
	Notice   Severity = "notice"   // It matters only if it lasts, so `status` still exits with 0.
	OK       Severity = "ok"       // There is no problem.
	Idle     Severity = "idle"     // There is no problem, and nothing to do.
)

// NeedsAttention reports whether somebody must act. It is also true for an unknown severity, which a newer node may send.
func (s Severity) NeedsAttention() bool { return !slices.Contains([]Severity{Notice, OK, Idle}, s) }

// Kind is the stable name of a problem.
type Kind string

// The kinds of problems.
const (
	Unreadable    Kind = "archive_unreadable" // A server cannot read its archive.
	Failed        Kind = "failed"             // An error has ended the recording of a channel.
	NotStoring    Kind = "not_storing"        // Received messages are not stored.
	DiskSlow      Kind = "disk_slow"          // Received messages have waited 1.5 s for the disk.
	DiskLow       Kind = "disk_low"           // Less than 5 % of the disk is left above the reserve.
	LimitsWait    Kind = "limits_wait"        // Retention waits for a day, because a new limit would delete more than half of the archive, or a flood has filled max_bytes.
	NoPackets     Kind = "no_packets"         // A channel or a unit is silent on all lines, although it should send.
	Lost          Kind = "messages_lost"      // A recording has holes.
	Unproved      Kind = "hours_unproved"     // On a day of the last week, an outage or a silence may hide messages of the trading hours.
	Lagging       Kind = "lagging"            // A message is not durable after 30 s.
	LineConflict  Kind = "line_conflict"      // One line carries other messages than another one.
	SessionLimit  Kind = "session_limit"      // A session is not recorded, because too many are open.
	RequestServer Kind = "request_server"     // A request server refuses the login, or has not answered its last requests.
	Quota         Kind = "quota"              // The day's quota at a venue's server is spent.
	Reload        Kind = "reload"             // The last reload of the configuration has failed.
	NotServing    Kind = "not_serving"        // A server of this node could not be opened, or cannot build its snapshots.
	LoopbackOnly  Kind = "loopback_only"      // A server listens for other hosts, but refuses them, because it has neither allow nor passwords.
	Unresolved    Kind = "unresolved"         // The name of a request server or of a publisher does not resolve.
	InterfaceDown Kind = "interface_down"     // The interface of a line is down or does not exist. That counts outside the trading hours too.
	Peer          Kind = "peer"               // A peer refuses the login, or two attempts to connect to it have failed.
	Acks          Kind = "acks"               // An acknowledgement could not be sent within the last 10 s.
	Retention     Kind = "retention"          // The last run of retention has failed.
	OtherFeed     Kind = "peer_feed"          // Nothing is copied from a peer, because no common group or message shows that it receives our feed.
	NotInUse      Kind = "not_in_use"         // A request server, a peer or a publisher is not used, because its login, key or interface is missing.
	NoSchema      Kind = "no_schema"          // The file of the key schema cannot be read or stored.
	NoHours       Kind = "no_hours"           // The trading hours of the configuration cannot be stored in the archive.
	LineClosed    Kind = "line_closed"        // A line cannot be opened, for example because its port is in use.
	Damaged       Kind = "damaged"            // A file of a recording is damaged or missing.
	FileFault     Kind = "file_fault"         // A part of a capture file cannot be read.
	InDoubt       Kind = "in_doubt"           // A recording has a possible restart, or a loss of unknown size.
	LineSilent    Kind = "line_silent"        // A line, or a unit on it, is silent for three heartbeat intervals and 5 s, while another one delivers.
	Gap           Kind = "gap"                // Messages have not arrived, and are still requested.
	LineLossy     Kind = "line_lossy"         // A line has lost 1 % of the last one to two minutes, in at least 5 places.
	UnknownSender Kind = "unknown_sender"     // The sender of a line without source= has changed within the last 10 s.
	Timestamps    Kind = "timestamps"         // A packet has lacked a usable time of its card or switch within the last 10 s.
	QuotaLow      Kind = "quota_low"          // Less than a quarter of the day's quota is left.
	NotSealing    Kind = "not_sealing"        // A journal cannot be sealed.
	UploadBehind  Kind = "upload_behind"      // The bucket lacks a segment that was sealed an hour ago.
	Statements    Kind = "statements"         // The chain of statements is broken or cannot be read.
	HostDrops     Kind = "host_drops"         // This host has dropped packets within the last 15 minutes.
	NotFetched    Kind = "not_fetched"        // Three attempts to fetch what the capture may have lost have failed.
	UploadFailing Kind = "upload_failing"     // The last upload has failed.
	Clock         Kind = "clock"              // The host's clock is not known to be synchronized.
	DayDead       Kind = "line_was_dead"      // In `verify DATE`: only other lines have delivered messages.
	DayLossy      Kind = "line_was_lossy"     // In `verify DATE`: a line has lost 1 % of the messages.
)

// A Class is what all problems of one kind have in common.
type Class struct {
	Kind     Kind
	Severity Severity
	Patience time.Duration // A problem is reported only after it has lasted so long.
	Title    string        // LINE stands for the name of the line, and CAUSE for Problem.Cause.
	Advice   string
}

// Classes are in the order of urgency.
var Classes = []Class{
	{Unreadable, Critical, 0, "the archive cannot be read", "check the mount and the permissions of the archive"},
	{Failed, Critical, 0, "recording has failed", "remove the cause, and reload or restart the node"},
	{NotStoring, Critical, 0, "the archive cannot be written", "received messages are not stored until you remove the cause"},
	{DiskSlow, Critical, 0, "messages wait for the disk", "they are stored if the disk catches up in time"},
	{DiskLow, Critical, 0, "the disk is almost full", "free some space now; try `moldtape prune --keep 30d --dry-run`"},
	{LimitsWait, Critical, 0, "retention would delete most of the archive", "after a flood, stop its sender, and delete it with `moldtape prune RECORDING --reason TEXT`; else correct keep or max_bytes, and reload; if the limits are right, prune with them to end the wait"},
	{NoPackets, Critical, time.Second, "no packets", "check the interface, the route, and that source= names the sender; if the venue is closed, set the keys hours and holidays"},
	{Lost, Critical, 0, "messages lost", "run `moldtape repair RECORDING --from SUPPLIER` with a request server or another node; a capture may continue meanwhile"},
	{Unproved, Critical, 0, "trading hours not covered", "run `moldtape repair DATE --from SUPPLIER` with another node; if the venue was closed, correct the date with `moldtape hours`"},
	{Lagging, Critical, 0, "storing lags", "if gaps are open, check the request server, and else the disk"},
	{LineConflict, Critical, time.Second, "line LINE differs", "check that all lines carry the same feed"},
	{SessionLimit, Critical, 0, "too many sessions", "name the venue with source=, or the right sessions with --session"},
	{RequestServer, Critical, time.Second, "request server unusable", "check its address, the route and the login, because gaps may become holes"},
	{Quota, Critical, 0, "quota spent", "find why the lines lose packets, and fill the holes with `moldtape repair` from another node"},
	{InterfaceDown, Warning, time.Second, "CAUSE is down or missing", "check the cable, the card and `ip link`; its lines are joined as soon as it is up"},
	{Reload, Warning, 0, "the reload has failed", "the previous configuration still applies; correct the file, and reload again"},
	{NotServing, Warning, 0, "a server does not work", "remove the cause; the node tries again every 2 s"},
	{LoopbackOnly, Warning, 0, "a server refuses all other hosts", "list the networks of its clients in the key allow, or listen on 127.0.0.1; then reload"},
	{Unresolved, Warning, time.Second, "a name does not resolve", "check the name and the DNS; the lookup is repeated"},
	{Peer, Warning, 0, "CAUSE is unusable", "it repairs nothing until you remove the cause; it is tried again every 10 s, but a changed recovery_login needs a reload"},
	{Acks, Warning, 0, "acknowledgements are not sent", "check the route to the publisher, and the firewall of this host"},
	{Retention, Warning, 0, "retention fails", "the disk fills until you remove the cause; it is tried again every minute"},
	{OtherFeed, Warning, time.Second, "a peer may record another feed", "compare the channel in both configurations; if the feed is the same, run `moldtape repair DATE --from tcp://PEER` once"},
	{FileFault, Warning, 0, "capture file not read in full", "the pages lack that part; name its feed if that is unknown, or else get another copy of the file"},
	{NotInUse, Warning, 0, "a setting cannot be used", "remove the cause; the node tries again every 2 s"},
	{NoSchema, Warning, 0, "a schema is not stored", "the messages are recorded, but readers need --schema until you remove the cause"},
	{NoHours, Warning, 0, "the trading hours are not stored", "the node tries again every 2 s; until it succeeds, verify needs --config"},
	{LineClosed, Warning, 2 * time.Second, "line LINE cannot be opened", "remove the cause; the node tries again every second"},
	{Damaged, Warning, 0, "recording damaged", "run `moldtape verify RECORDING`, and then `moldtape repair RECORDING --from BACKUP`"},
	{InDoubt, Warning, 0, "recording in doubt", "run `moldtape verify RECORDING`, and then `moldtape repair RECORDING --from SUPPLIER`"},
	{LineSilent, Warning, 5 * time.Second, "line LINE is silent", "check its interface and its multicast route; if it is meant to be silent, add the option standby"},
	{Gap, Warning, time.Second, "a gap stays open", "if this lasts, check the lines and the request server"},
	{LineLossy, Warning, 0, "line LINE is lossy", "check its network path, and whether this host drops packets"},
	{UnknownSender, Warning, 0, "another sender on line LINE", "name each address of the venue with source=ADDR"},
	{Timestamps, Warning, 0, "inexact times on line LINE", "check the card or the switch"},
	{QuotaLow, Warning, 0, "quota low", "find why the lines lose packets, or add a second node with the key recovery"},
	{NotSealing, Warning, 0, "a journal cannot be sealed", "the disk fills faster until you remove the cause"},
	{UploadBehind, Warning, 0, "the upload is behind", "check the bucket and the network"},
	{Statements, Warning, 0, "the chain of statements is broken", "run `moldtape verify`; `moldtape restore` takes the files that it names from a backup or the bucket"},
	{HostDrops, Notice, 0, "this host drops packets", "check the load of the CPU and the disk, and raise net.core.rmem_max or the key rx_ring"},
	{NotFetched, Notice, 0, "CAUSE may hold lost messages", "it is tried again; `moldtape verify DATE` shows whether anything is lost"},
	{UploadFailing, Notice, 0, "the upload fails", "it is tried again; check the bucket and the network"},
	{Clock, Notice, 0, "the stored times may be wrong", "run `timedatectl`, and check the time daemon"},
	{DayDead, Notice, 0, "line LINE was dead all day", "check its interface and its multicast route"},
	{DayLossy, Notice, 0, "line LINE was lossy", "`moldtape show` has its figures"},
}

// sharedTitles replace the title if several problems have one cause. A single one may be a fault of its line alone.
var sharedTitles = map[Kind]string{
	NoPackets:     "no packets from CAUSE",
	RequestServer: "CAUSE is unusable",
	LineSilent:    "lines of CAUSE are silent",
	LineLossy:     "lines of CAUSE are lossy",
	Timestamps:    "inexact times from CAUSE",
}

// effects maps a problem to those that follow from it. They are not reported while their cause lasts.
var effects = map[Kind][]Kind{
	NotStoring:    {DiskLow, Lagging, Gap, NoSchema, NoHours},
	DiskSlow:      {Lagging, Gap},
	RequestServer: {Lagging, NotFetched},
	Quota:         {Lagging, QuotaLow},
	UploadBehind:  {UploadFailing},
}

// Explains reports whether a problem of the kind effect is only a result of one of the kind k.
func (k Kind) Explains(effect Kind) bool { return slices.Contains(effects[k], effect) }

// rank is the index in Classes, so a lower one is more urgent. It is -1 for an unknown kind, as from a newer node.
func (k Kind) rank() int {
	return slices.IndexFunc(Classes, func(c Class) bool { return c.Kind == k })
}

func (k Kind) class() Class {
	if i := k.rank(); i >= 0 {
		return Classes[i]
	}
	return Class{Kind: k, Severity: Warning, Title: string(k), Advice: "read the log of the node"}
}
