// Package conformance tests a feed handler. It starts the handler once for each scenario,
// replays messages with one kind of fault, and judges the output and the requests.
//
//	tape ──▶ replay.Player ──▶ impair.Line ──▶ lo ──▶ handler ──▶ output
//	  └─▶ replay.RetransmitWindow ─▶ servers ◀─── Tap ──┘
//
// A tape is the run of messages that a scenario sends, and a line is a multicast group on the loopback interface.
// A suite runs the scenarios. A run is one start of the program under test. In it, a script plays the scenario
// through a sender, the type handler observes the program, and a judge gives the verdict.
//
// A false failure is the worst fault of this package. These rules prevent it:
//
//   - The line waits until the handler has read its socket, so the host drops nothing.
//     If the host drops packets all the same, a failed scenario is repeated with one packet at a time.
//   - A wait ends after a time without progress, and never at a fixed time.
//   - Only the final output is judged, because a handler may buffer it until it exits.
//     An output that is already wrong ends the run early. If the handler then corrects it, the scenario is repeated.
//   - A scenario has one fault. End of Session waits for the recovery, except in end-gap.
//   - The messages after the fault, and End of Session, wait for a handler that is loading; see start.go.
//
// These rules prevent a false pass:
//
//   - A handler may buffer and sort the packets while it starts, so the fault waits until it has started.
//     Unless the output shows a quick start, a second run has the fault during the start. Both must pass.
//   - A failure is not excused if the handler could get all messages, and its output is wrong. Neither is a failure
//     after a timeout, because unfinished work cannot be told from a loss.
//   - Two outputs are compared only if a loss would change them; see reference.go.
package conformance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/userfile"
)

// ErrConfig is wrapped by the errors for a wrong Config.
var ErrConfig = errors.New("conformance")

// Config configures Run. Command, Timeout, Keep and Serve are required.
type Config struct {
	Command []string // starts the handler; it has placeholders such as {group}

	View  *store.View    // the recording that supplies the messages; with nil, they are generated
	Range moldcast.Range // the messages of View that may be used
	Feed  string         // of generated messages; default MoldUDP64
	Seed  uint64         // selects generated messages, and the place of the faults

	Opener *books.Opener // finds the schemas of View, which CME's snapshot loop needs; may be nil

	Only, Skip []string      // names of scenarios
	Impair     impair.Config // the user's own faults; if there are any, they add the scenario "impair"

	AgainstClean bool          // compare the output with that of the scenario clean, which has no fault
	Book         bool          // compare it with the final order books instead
	MaxRequests  int           // a scenario fails if the handler sends more requests
	Wait         time.Duration // how long the handler may take to start, if its join or its output shows that
	StartTime    time.Duration // how long the line waits each time that the handler may be loading; with 0, it does not wait
	Timeout      time.Duration // how long a wait may last without progress
	Heartbeat    time.Duration // default 1 s

	Keep  string                         // the folder for the files of failures
	Files userfile.Rules                 // for those files
	Serve func(Service) (Servers, error) // opens the servers of a scenario

	Began    func(*Report) // called before the first scenario; may be nil
	Finished func(*Result) // called after each; may be nil
}

// anyFormat reports whether the handler writes a format of its own. Otherwise it must write BinaryFILE: each message after
// its length.
func (c *Config) anyFormat() bool { return c.AgainstClean || c.Book }

// A suite is the state that the scenarios of one Run share.
type suite struct {
	Config
	ctx                context.Context
	command            command
	framing            feed.Framing
	dir                string // temporary
	removeDir          func()
	archive            *store.Archive // in dir; it holds the tapes
	groups             groups         // the multicast addresses
	sample             *tape          // the tape of most scenarios
	isGenerated        bool           // The user has named no recording.
	images             *books.Images  // builds the snapshots and the final books
	snapshotParameters []parameter    // those of the snapshot services that are offered to the handler
	noBooks            error          // why no books can be built from the messages, or nil
	expectsSnapshots   bool           // The handler can request the books, and probably does.
	runTimeout         time.Duration  // replaces Timeout in the present run; it is longer if the fault comes during the start

	// The earlier scenarios have shown this about the handler.
	unreadLimit        int                // how many packets may wait in its socket
	restartsReceiver   bool               // It is a script that starts its receiver again after a SIGTERM.
	appends            bool               // It does not change what it has written.
	schema             recovery.CMESchema // of the Logon that CME's server sends to it
	startsWithSnapshot bool               // It requests a snapshot at its start; assumed until a scenario shows otherwise.
	writesEarly        bool               // It writes before the session ends; assumed until a scenario shows otherwise.
	isSchemaSettled    bool               // No other schema will be tried.
	hasJoined          bool               // It has joined the group in some run.
	hasWritten         bool               // It has created its output in some run.
	hasPassed          bool               // Some scenario has ended without a failure.
	mayWrite           bool               // It is expected to write an output; otherwise only its requests are judged.
	reasonToSkipRest   string             // set once further scenarios would tell nothing
	cleanOutput        map[*tape][]byte   // the reference for Config.AgainstClean
}

// Run runs the selected scenarios. A failed one is no error. After an error, the Report
// has the scenarios that were finished.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	report := &Report{Seed: cfg.Seed, Scenarios: []*Result{}}
	selected, err := cfg.selectScenarios()
	if err != nil {
		return report, err
	}
	s := &suite{Config: cfg, ctx: ctx, command: cfg.Command, unreadLimit: maxUnreadPackets, cleanOutput: map[*tape][]byte{}}
	s.Heartbeat = cmp.Or(s.Heartbeat, moldcast.DefaultHeartbeat)
	s.mayWrite = s.command.mayUse(outputName) || s.anyFormat()
	s.appends = !s.anyFormat() // For another format, learnFrom finds that out.
	s.writesEarly = s.mayWrite && !s.Book && s.StartTime > 0
	defer s.close()
	if err := s.open(); err != nil {
		return report, err
	}
	report.setSample(s)
	if s.Began != nil {
		s.Began(report)
	}
	for _, sc := range selected {
		result, err := s.test(sc)
		if err != nil {
			return report, fmt.Errorf("scenario %s: %w", sc.Name, err)
		}
		report.add(result)
		if s.Finished != nil {
			s.Finished(result)
		}
	}
	if report.Skipped == len(selected) {
		return report, fmt.Errorf("%w: every scenario was skipped, so nothing was tested", ErrConfig)
	}
	return report, nil
}

// open prepares the messages and the addresses, and rejects a configuration that cannot be tested.
func (s *suite) open() (err error) {
	if _, err := exec.LookPath(s.command[0]); err != nil {
		return fmt.Errorf("%w: the handler cannot be started: %w", ErrConfig, err)
	}
	temp, err := filepath.Abs(os.TempDir()) // The handler may change its directory.
	if err != nil {
		return err
	}
	s.dir, s.removeDir, err = scratch.Dir(temp)
	if err != nil {
		return err
	}
	// A MinFree of one byte replaces the default reserve, so that the tapes can be stored on a nearly full disk without a capture.
	s.archive, err = store.OpenWriter(filepath.Join(s.dir, "tapes"), store.Options{Batch: true, MinFree: 1})
	if err != nil {
		return err
	}
	if err := s.loadSample(); err != nil {
		return err
	}
	if err := s.command.checkSession(s.sample.session()); err != nil {
		return err
	}
	writesBinaryFile := s.mayWrite && !s.anyFormat()
	if q := s.sample.firstEmpty(); q != 0 && writesBinaryFile {
		return fmt.Errorf("%w: message %d is empty, which BinaryFILE cannot hold; select other messages, or use --against-clean", ErrConfig, q)
	}
	if err := s.offerSnapshots(); err != nil {
		return err
	}
	if err := s.checkImpair(); err != nil {
		return err
	}
	return s.groups.reserve()
}

func (s *suite) close() {
	s.groups.release()
	if s.archive != nil {
		s.archive.Close()
	}
	if s.removeDir != nil {
		s.removeDir()
	}
}

// A skipped is an error that says why a scenario does not apply. It gives the verdict Skip.
type skipped string

func (s skipped) Error() string { return string(s) }

// test returns the result of one scenario.
func (s *suite) test(sc *Scenario) (*Result, error) {
	began := time.Now()
	s.deleteOldFiles(sc)
	r, err := s.runScenario(sc)
	if why, ok := errors.AsType[skipped](err); ok {
		return &Result{Name: sc.Name, Verdict: Skip, Reason: string(why)}, nil
	}
	if err != nil {
		return nil, err
	}
	r.result.Seconds = time.Since(began).Seconds()
	if r.failed() {
		r.result.Repeat = fmt.Sprintf("--only %s --seed %d", sc.Name, s.Seed)
		s.reasonToSkipRest = r.reasonToSkipRest()
		r.noteMissingLoop()
		r.keepFiles()
	} else {
		s.learnFrom(r)
	}
	r.result.Notes = r.notes
	return &r.result, nil
}

// learnFrom notes what a run without a failure has shown about the handler.
func (s *suite) learnFrom(r *run) {
	s.hasPassed = true
	if r.scenario == clean && s.AgainstClean {
		s.appends = r.handler.output.hasOnlyGrown()
	}
}
