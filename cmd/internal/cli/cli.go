// Package cli is the command line of moldtape. Scripts rely on its names, defaults, JSON fields and exit codes.
//
// The file cmd_NAME.go has the flags of the command NAME, its call into the package that does the work, and its
// text output. Subcommands and larger parts are in cmd_NAME_part.go. All other files are shared by several commands.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/conformance"
	"github.com/moldtape/moldtape/replay/export/partition"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store/span"
)

const (
	exitFault       = 1   // The work failed or found a fault.
	exitUsage       = 2   // A flag, argument or key is wrong.
	exitInterrupted = 130 // A signal ended the work early.
)

// How long the exit waits for a slow reader of stderr.
const (
	stderrWait  = 3 * time.Second
	stderrHurry = 300 * time.Millisecond // after a signal
)

// An exitError sets the exit code. Every other error gives exitFault.
type exitError struct {
	code int
	err  error // nil if the output already explains the code
}

func (e *exitError) Error() string { return fmt.Sprint(cmp.Or[any](e.err, e.code)) }
func (e *exitError) Unwrap() error { return e.err }

// These set an exit code, and print nothing. A command returns errReported if its output already shows the fault.
var (
	errReported    = &exitError{code: exitFault}
	errInterrupted = &exitError{code: exitInterrupted}
)

// usagef returns an error of usage. Its text names the flag and the accepted form.
func usagef(format string, args ...any) error {
	return &exitError{exitUsage, fmt.Errorf(format, args...)}
}

func isUsage(ctx context.Context, err error) bool { return exitOf(ctx, err).code == exitUsage }

// usageErrors are the errors of other packages that mean a wrong setting.
var usageErrors = []error{
	span.ErrReversed, span.ErrRepeats, inspect.ErrUsage, partition.ErrOtherTable,
	replay.ErrConfig, conformance.ErrConfig, mcast.ErrInterface, mcast.ErrAddress, mcast.ErrSameLine,
}

// env is what one run of the program has besides its command's own flags: the standard streams, the signals, the
// configuration and the log. Every command gets it, and none uses the process's own streams, so a test or the simulation
// can run many in one process.
type env struct {
	system System
	stdin  io.Reader
	stdout *checkedWriter
	stderr *term.Stderr

	// interrupt is done after a signal, and hurry when the process must exit within a second; see watchSignals.
	interrupt, hurry context.Context
	// mayBlock is set if the command can hang in a pipe. After SIGTERM, the process may then exit without waiting for it.
	mayBlock atomic.Bool
	// hangups is nil unless SIGHUP reloads the configuration.
	hangups chan os.Signal
	// isCompleting is set if a shell asks for the completions of a command line.
	isCompleting bool

	// The parser of the flags sets these.
	json       bool
	configFile string
	isNode     bool // see command.isNode
	overrides  []config.Override
	fileFlags  fileFlags
	forceFlag
	holesFlag
	args       []string    // the command's own arguments
	afterDash  []string    // the arguments after "--", which name another program to run
	typedTimes []typedTime // the times of day among the flags, until noteZones has compared them with the trading hours

	// setUp sets these before a command runs.
	cfg      *config.Config
	zone     term.Zone
	log      *slog.Logger
	flushLog func()

	dates       rangeDates // of the last selection of recordings
	errWeekdays error      // its CheckWeekdays, for a command that keeps only its spans

	results []any // the JSON list that collectResults builds, or nil

	checksLogs bool // makes a bucket read its audit logs past the cache, which would hide their damage

	separator string // precedes the next paragraph of printParagraph

	remarks       map[string]int // how often remarkf, which prints a repeated note only a few times, has had each format
	hiddenRemarks int            // the notes that remarkf has not printed

	files     readFiles   // the capture files that the command reads in place of an archive
	spansRead []span.Span // for judgeInputs
}

// Main runs the command line and returns the exit code.
func Main(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return MainOn(linux{}, args, stdin, stdout, stderr)
}

// MainOn is Main on another System, such as a machine of the simulation.
func MainOn(system System, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	e := &env{system: system, stdin: stdin, stdout: &checkedWriter{w: stdout}, stderr: term.NewStderr(stderr), flushLog: func() {}, remarks: map[string]int{}}
	e.isCompleting = len(args) > 0 && slices.Contains([]string{cobra.ShellCompRequestCmd, cobra.ShellCompNoDescRequestCmd}, args[0])
	root := newRoot(e)
	root.SetArgs(args)
	ctx, stop := e.watchSignals()
	defer stop()
	err := root.ExecuteContext(ctx)
	if err == nil || err == errReported {
		if cause := e.stdout.failure(); cause != nil { // A result that was not written is a failure.
			err = cause
		}
	}
	if e.hiddenRemarks > 0 {
		e.notef("… and %s like those above; name one recording to see its own", term.Count(e.hiddenRemarks, "more note"))
	}
	e.flushLog()
	exit := exitOf(ctx, err)
	text := ""
	if exit.err != nil {
		// The error is printed as one line, without passwords or control characters.
		text = "moldtape: " + term.Plain(strings.ReplaceAll(config.WithoutLogins(term.AddToCommands(err.Error(), e.archiveFlags())), "\n", " ")) + "\n"
	}
	limit := stderrWait
	if ctx.Err() != nil {
		limit = stderrHurry
	}
	e.stderr.Finish(text, limit)
	return exit.code
}

// exitOf returns the exit code for the error of a command, and the error to print.
func exitOf(ctx context.Context, err error) *exitError {
	exit := &exitError{}
	switch {
	case err == nil || errors.As(err, &exit):
		return exit
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return errInterrupted
	case errors.As(err, new(config.Faults)), slices.ContainsFunc(usageErrors, func(x error) bool { return errors.Is(err, x) }):
		return &exitError{exitUsage, err}
	}
	return &exitError{exitFault, err}
}

// setUp loads the settings of a command and starts the log.
func (e *env) setUp(command string) error {
	cfg, err := e.load(command)
	if err == nil {
		e.use(cfg)
	}
	return err
}

func (e *env) load(command string) (*config.Config, error) {
	cfg, err := config.Load(command, e.configFile, e.overrides)
	if err != nil {
		return nil, err
	}
	if err := cfg.Zone.CheckDefault(); err != nil {
		return nil, usagef("%v", err)
	}
	cfg.Host = e.system.Host()
	return cfg, nil
}

// use makes cfg the configuration of the command. The first call starts the log, and a later one only changes its format and
// level.
func (e *env) use(cfg *config.Config) {
	e.cfg = cfg
	var level slog.Level
	_ = level.UnmarshalText([]byte(e.cfg.LogLevel)) // The key admits only valid names.
	if isJSON := e.cfg.LogFormat == "json"; e.log == nil {
		e.log, e.flushLog = e.stderr.Logger(isJSON, level)
	} else {
		e.stderr.SetLog(isJSON, level)
	}
	e.stderr.SetCommandFlags(e.archiveFlags())
	e.zone = term.Zone{Location: e.cfg.Zone.Location(), Wall: e.cfg.Host.Now}
	for _, warning := range e.cfg.Warnings {
		e.log.Warn(warning.String())
	}
}

// hasOverride reports whether the command line sets a key.
func (e *env) hasOverride(key string) bool {
	return slices.ContainsFunc(e.overrides, func(o config.Override) bool { return o.Key == key })
}

func (e *env) nodeOptions() node.Options {
	return node.Options{
		Config: e.cfg, Log: e.log, Version: version(), Reloads: e.hangups != nil, User: who(), LogDropped: e.stderr.Dropped,
		CommandFlags: e.archiveFlags(),
	}
}
