// Package importer stores the messages of pcap, pcapng, BinaryFILE and ndjson files in an archive. The first two are capture
// files, which hold datagrams with their addresses and times. The others are message files.
//
// Each channel has an arbiter, as in a live capture, and the times in the files are its clock. So an import merges the redundant
// lines (A, B) of a feed by the same rules, and begins a new take (a recording of a session) when the sender has restarted. A
// flow is the datagrams to one address and port, and a stream is a flow that parses as a feed. An import runs in these steps:
//
//	find the files     inputs.go
//	first pass         Which flows are feeds, and which are lines of one channel?   streams.go, names.go
//	second pass        files ─► merged by time ─► channel ─► arbiter ─► take        batches.go, merge.go, take.go
//	                   For a temporary archive, both passes are one.                trial.go
//	finish             makes the recordings durable, and reports                    result.go, report.go
//
// Every message is stored, found to be stored already, or reported as a fault. Importing a file again adds nothing. A group of
// marked retransmissions only fills gaps, and a note counts its other messages.
package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/capture/repair"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/userfile"
)

// checkEvery is the number of records between two checks for cancellation.
const checkEvery = 1024

// Config configures an import.
type Config struct {
	Format  capfile.Format    // of all files; if empty, the content or the name of each file decides
	Channel string            // if empty, the group and port of a line (see names.go), or "default"
	Session *moldcast.Session // names the session of message files (see nasdaq.go if nil), and selects one of capture files
	DryRun  bool              // only sets Report.Contents, and never opens the archive
	Reserve userfile.Reserve  // for temporary files

	// Each channel in the files gets these schemas, even if its messages are stored already.
	Schemas    []store.Schema
	OwnSchemas map[string][]store.Schema // by channel; they replace Schemas

	// Periods, unless it is nil, returns how the time of a channel is divided. The default of its field Lasts is that of the feed.
	Periods func(channel string) hours.Periods

	// These apply to capture files, which are pcap and pcapng.
	Filter []netip.AddrPort                // if set, only these destinations are imported, even with odd session names
	Feed   feed.Framing                    // if nil, the packets of each flow decide
	Named  map[netip.AddrPort]NamedChannel // by their lines; Channel and Feed take precedence
	Lines  map[string][]string             // of each named channel, as GROUP:PORT

	// Timestamps names the switch whose times are used. With the host or a card, it describes the times of the records.
	Timestamps moldcast.Timestamps

	// These apply to message files, which are BinaryFILE and ndjson. Without Rate and
	// ITCH, a message that has no time gets the modification time of its file.
	FirstSeq    moldcast.Seq // of the first message that has no number; 0 means 1
	Rate        float64      // messages per second, beginning at the modification time
	ITCH        bool         // use the ITCH 5.0 timestamps, which are in New York time; implied by ITCH with a date in its name
	AssumesDate bool         // A name without a date stands for the day of the modification time.

	Now func() time.Time // the time of day; default time.Now

	// Preview, unless it is nil, receives the beginning of an import into an empty archive, at most once. The import waits for
	// it. A preview is first tried after PreviewAfter packets or messages, which must be at least 1. For capture files, it is
	// tried again each time that count has doubled.
	Preview      func(Beginning)
	PreviewAfter int

	// Discard is set if the archive is temporary, and is empty at first. It deletes all that the closed archive has. That allows
	// reading a capture file only once; see trial.go.
	Discard func() error

	// These are required.
	Stdin    io.Reader                               // the file "-"
	Open     func() (*store.Archive, error)          // called only if there is something to import, so a useless file creates no archive
	Seal     func(*store.Archive, []store.Ref) error // called last with the recordings of the files, if all messages are durable
	Progress func(done, total uint64)                // in bytes read; other goroutines may call it, one at a time
	Log      *slog.Logger
	By       string // the user, for the audit log
}

// A NamedChannel is a channel of a configuration file. Its lines are merged as in a live capture.
type NamedChannel struct {
	Name string
	Feed feed.Framing

	IsStandby bool // this line of it may be silent
}

// A UsageError means that the Config does not fit the files. Nothing was imported.
type UsageError string

func (e UsageError) Error() string { return string(e) }

// An importer is the state of one import. One goroutine owns it, but another reads the capture files; see merge.go.
//
// Bad content must not keep the rest from being imported, so it becomes a fault in the report. A failure of the archive ends
// the import. It often occurs in a call from the arbiter that cannot return an error, so fail keeps it in err, and the reading
// loops check that.
type importer struct {
	Config
	report Report

	files       []*file                                // by their numbers
	folders     map[string]bool                        // the real paths of the folders that were listed
	unreadable  []string                               // the inputs that were left out, with the reasons
	batch       *batch                                 // the files that are being read
	done, total uint64                                 // bytes, for Config.Progress; a capture file counts once for each pass
	progressMu  sync.Mutex                             // guards done while a file is open
	isRead      bool                                   // all files were read without an error
	streams     *streams                               // the result of the first pass
	sorter      sorter                                 // puts datagrams into the order of time
	recognized  map[netip.AddrPort]feed.Framing        // the feeds that recognizeFeeds has found
	trial       *trial                                 // nil unless the plan is made from the beginning of the file; see trial.go
	wrongClocks map[netip.AddrPort]*capfile.WrongClock // the corrections for lines whose times disagree with the other line
	isReadLast  map[netip.AddrPort]bool                // those of the corrected lines that the second pass reads last
	unusedTimes moldcast.TimeSource                    // a switch whose times the files have, although Timestamps does not name it
	contents    map[contentKey]*Content                // of a dry run

	fixtureMark string // ends the name of each channel if the files are fixtures; see fixture.go

	// These continue from one message file to the next.
	nextSeq  moldcast.Seq // for the next message without a number
	messages int64        // read from message files so far
	day      itchDay      // of the last file with ITCH times

	temporary       *store.Archive // for the sessions that a capture is writing, or nil; see beside.go
	removeTemporary func()

	archive     *store.Archive // nil until there is something to import
	channels    []*channel
	takes       []*take        // in the order in which they were opened
	takeNotices rate.Sometimes // limits the log, because there may be hundreds of new takes, and the Report lists them all
	byRef       map[store.Ref]*take
	err         error // the first failure of the archive; it ends the import
}

// Import imports the named files and folders. The Report lists bad content and unreadable files as faults.
// After an error or a cancellation, the messages that were read so far are kept. A pipe cannot be
// read again, so all that it has delivered is imported in spite of a cancellation.
// The Report is nil only if the import could not begin.
func Import(ctx context.Context, cfg Config, names []string) (*Report, error) {
	im := newImporter(cfg)
	defer im.close()
	if err := im.openFiles(ctx, names); err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, err
	}
	read := im.readFiles
	im.report.CanRepeat = !slices.ContainsFunc(im.files, func(f *file) bool { return f.spooled != nil })
	if !im.report.CanRepeat {
		read = im.readToEnd
	}
	readErr := read(ctx)
	im.isRead = readErr == nil
	if cfg.DryRun {
		im.report.addContents(im.contents)
	}
	storeErr := im.finish(ctx)
	im.report.Interrupted = errors.Is(readErr, context.Canceled)
	err := cmp.Or(readErr, storeErr, im.err)
	if im.report.Interrupted {
		err = cmp.Or(storeErr, readErr)
	}
	found := len(im.report.Sessions) + len(im.report.Contents)
	isEmptyWithoutReason := err == nil && found == 0 && im.report.Faults == 0
	if isEmptyWithoutReason && cfg.Session != nil {
		im.report.faultf("", "--session %v: the files have no such session (have: %s)", *cfg.Session, im.report.sessionNames())
	}
	if !cfg.DryRun { // A dry run stores nothing that could be judged.
		im.report.judge(err)
	}
	return &im.report, err
}

func newImporter(cfg Config) *importer {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &importer{
		Config: cfg, report: newReport(), takeNotices: rate.Sometimes{First: 10}, nextSeq: max(cfg.FirstSeq, 1),
		contents: map[contentKey]*Content{}, byRef: map[store.Ref]*take{}, folders: map[string]bool{}, removeTemporary: func() {},
		recognized: map[netip.AddrPort]feed.Framing{},
	}
}

func (im *importer) close() {
	for _, f := range im.files {
		f.close()
	}
	im.removeTemporary()
}

// openFiles finds the files and their formats, and checks that the Config fits them.
func (im *importer) openFiles(ctx context.Context, names []string) error {
	if err := im.findFiles(ctx, names); err != nil {
		return err
	}
	captures := 0
	for i, f := range im.files {
		f.number = int32(i)
		im.report.Files = append(im.report.Files, &f.File)
		im.total += uint64(f.size)
		if f.Format.HasFrames() {
			im.total += uint64(f.size) // The first pass reads it, too.
			captures++
		}
	}
	switch {
	case captures == 0 && (len(im.Filter) > 0 || im.Feed != nil):
		return UsageError("--filter and --feed: want a pcap or pcapng file")
	case captures == len(im.files) && (im.Rate > 0 || im.ITCH || im.FirstSeq > 1):
		return UsageError("--rate, --itch and --first-seq: want a binaryfile or ndjson file")
	case im.Session == nil:
		return im.checkSessionNames()
	}
	return nil
}

// readToEnd is readFiles, but it returns a cancellation only after the last file.
func (im *importer) readToEnd(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		im.Log.Warn("interrupted: what the pipe has delivered is still imported; a second Ctrl-C stops that")
	})()
	if err := im.readFiles(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	return ctx.Err()
}

// readFiles runs both passes.
func (im *importer) readFiles(ctx context.Context) (err error) {
	if im.mayReadOnce() {
		return im.readOnce(ctx)
	}
	im.streams, err = im.firstPass(ctx)
	if err != nil {
		return err
	}
	return im.secondPass(ctx)
}

// secondPass reads the files again, and passes their packets to the channels that the first pass has chosen.
func (im *importer) secondPass(ctx context.Context) error {
	files, streams := slices.Clone(im.files), im.streams
	streams.readsLastLines = false
	// A restart of the sender can be recognized only in the order of time. Message files have no start time.
	hasMessageFile := slices.ContainsFunc(im.files, func(f *file) bool { return !f.Format.HasFrames() })
	if !hasMessageFile {
		slices.SortStableFunc(files, func(a, b *file) int { return cmp.Compare(a.began, b.began) })
	}
	if err := im.importFiles(ctx, files, streams); err != nil {
		return err
	}
	// A wrong clock may have put its line anywhere in the files, and the corrected times are estimates.
	// So such a line is read last, like a file of its own, and only adds what the other lines lack.
	streams.readsLastLines = true
	again := slices.DeleteFunc(files, func(f *file) bool { return !f.hasWrongClock })
	if err := im.importFiles(ctx, again, streams); err != nil {
		return err
	}
	im.reportUnusedResent()
	return nil
}

// importFiles imports the files batch by batch. A batch is capture files that are merged by time, or a single other file.
func (im *importer) importFiles(ctx context.Context, files []*file, streams *streams) (err error) {
	for _, b := range streams.batchesOf(files) {
		im.batch = b
		f := b.files[0]
		if f.Format.HasFrames() {
			err = im.importCaptures(ctx, b.files, streams)
		} else {
			err = im.importMessages(ctx, f)
		}
		for _, c := range im.channels {
			c.endBatch()
		}
		if im.err != nil {
			return im.err
		} else if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	return nil
}

// reportUnusedResent reports the retransmitted messages that have filled no gap. That is a fault only if the files have
// nothing else.
func (im *importer) reportUnusedResent() {
	const text = "channel %s: %d resent messages cannot be matched to a recording, and were not stored; import the lines first, or keep the group with --filter G:P --feed raw"
	for _, c := range im.channels {
		switch n := c.arbiter.Counters.UnusedResent; {
		case n == 0:
		case len(im.takes) == 0:
			im.report.faultf("", text, c.name, n)
		default:
			im.report.notef(text, c.name, n)
		}
	}
}

// openArchive opens the archive unless it is open.
func (im *importer) openArchive() (err error) {
	if im.archive == nil {
		im.archive, err = im.Open()
	}
	return err
}

// fail keeps the first error, and returns it.
func (im *importer) fail(err error) error {
	if im.err == nil {
		im.err = err
	}
	return im.err
}

// finish makes all recordings durable, adds them to the report, and seals and closes the archive.
func (im *importer) finish(ctx context.Context) (err error) {
	if im.archive == nil {
		return nil
	}
	for _, t := range im.takes {
		finishErr := t.finish() // After a failure, the other takes must still be closed.
		if err == nil {
			err = finishErr
		}
		if t.Archive == im.temporary { // A running capture writes this session, so the messages must pass through it.
			t.repairLiveRecording(ctx)
		} else if t.isUsed {
			im.report.add(t.result)
		}
	}
	if err == nil && im.isRead {
		if err := im.splitMixed(ctx); err != nil {
			im.report.faultf("", "a recording may mix two takes, but was not split: %v; repeat the import", err)
		}
	}
	var refs []store.Ref
	for _, r := range im.report.Sessions {
		refs = append(refs, r.Ref)
	}
	if err == nil {
		err = im.settleStrays(ctx)
	}
	if err == nil {
		err = im.Seal(im.archive, refs)
	}
	// This brings the views of the results up to date with the seal and the audit log, for addVerdicts.
	if err == nil && len(refs) > 0 {
		_, err = im.archive.Load(store.Query{Refs: refs, Check: store.OwnLines})
	}
	closeErr := im.archive.Close()
	im.report.addVerdicts()
	return cmp.Or(err, closeErr)
}

// settleStrays ends the doubts about those strays of the opened takes for which the files have supplied a take.
func (im *importer) settleStrays(ctx context.Context) error {
	var refs []store.Ref
	for _, t := range im.takes {
		if t.Archive == im.archive && t.View().StrayBytes() > 0 {
			refs = append(refs, t.Ref())
		}
	}
	if len(refs) == 0 { // A query without names would select all recordings.
		return nil
	}
	_, err := repair.SettleStrays(ctx, im.archive, remote.DialerOf(im.archive), store.Query{Refs: refs})
	return err
}
