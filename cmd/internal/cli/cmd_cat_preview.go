package cli

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay/inspect"
)

// `cat FILE | head` and `cat FILE | less` should not wait for the import of the whole file. So cat runs twice. The first run is
// the preview: it prints the beginning of the recordings, as soon as the importer knows that to be final. The second run prints
// the finished archive, and leaves out the lines of the preview after comparing them. So the output is that of a single run.

// previewAfter is the number of packets or messages that are imported before a preview. That takes only a moment. And the feeds
// of one venue begin with the same reference data, so fewer messages may not show how to decode them.
const previewAfter = 1 << 17

// maxPreview bounds the bytes of a preview. It exceeds the buffer of a pipe, so that the write fails when `head` has ended.
const maxPreview = 1 << 20

var errPreviewDiffers = errors.New("the first lines were printed before the file was read to its end, and the rest of the file " +
	"changes them; write the output to a file with `> FILE`, or run `moldtape import` first")

// A preview is the stdout of cat. It passes on all that follows the lines of the preview.
type preview struct {
	to         io.Writer
	stopImport context.CancelCauseFunc
	hasBegun   atomic.Bool    // The goroutine that reads the file loads it.
	printed    []byte         // the part of the preview that the second run has not repeated yet
	writing    errgroup.Group // writes the preview

	// The notes at the end of the import would be drawn over a pager, so they wait for the end of the command.
	env       *env
	stderr    *term.Stderr // the real one of env while its notes are held; else nil
	heldNotes bytes.Buffer
}

// mayPreview reports whether the flags and the arguments allow a preview. A range may be relative to the end of a recording,
// and the setting strict must fail before the first line. Nobody waits for the first line of a regular file.
func (c *catCommand) mayPreview(args []string) bool {
	if f, ok := c.stdout.w.(*os.File); ok {
		if info, err := f.Stat(); err != nil || info.Mode().IsRegular() {
			return false
		}
	}
	printsAll := c.RangeFlags == RangeFlags{} && !c.Follow
	namesWholeFiles := !slices.ContainsFunc(args, func(name string) bool { return !isFile(name) })
	return printsAll && namesWholeFiles && !c.cfg.Strict
}

// previewLines returns the first lines of the output, or none if cat fails. It prints no notes, because the second run does.
func (c *catCommand) previewLines(ctx context.Context, b importer.Beginning) []byte {
	var lines firstBytes
	quiet := &env{json: c.json, cfg: c.cfg, zone: c.zone, log: c.log, stderr: term.NewStderr(io.Discard), remarks: map[string]int{}}
	defer quiet.stderr.Finish("", stderrHurry)
	var names []string
	for _, ref := range b.Refs {
		names = append(names, ref.Exact())
	}
	first := &catCommand{env: quiet, Symbols: c.Symbols, Types: c.Types, to: &lines, upTo: b.UpTo}
	_ = first.cat(ctx, b.Archive, names) // The second run reports an error.
	return lines[:bytes.LastIndexByte(lines, '\n')+1]
}

// firstBytes keeps the first maxPreview bytes that are written to it, and then fails.
type firstBytes []byte

func (f *firstBytes) Write(b []byte) (int, error) {
	n := min(len(b), maxPreview-len(*f))
	*f = append(*f, b[:n]...)
	if n < len(b) {
		return n, io.ErrShortWrite
	}
	return n, nil
}

// print writes the preview in the background, so that a pager does not stop the import. If that fails, it stops the import.
func (p *preview) print(lines []byte) {
	p.printed = lines
	p.hasBegun.Store(true)
	p.stderr = p.env.stderr
	p.env.stderr = term.NewStderr(&p.heldNotes)
	p.writing.Go(func() error {
		_, err := p.to.Write(lines)
		if err != nil {
			p.stopImport(err)
		}
		return err
	})
}

// checkReader stops the import if `head` has ended after a preview that was too short to fill the pipe.
func (p *preview) checkReader() {
	if p.hasBegun.Load() && inspect.ReaderHasLeft(p.to) {
		p.stopImport(syscall.EPIPE)
	}
}

func (p *preview) endHoldingNotes() {
	if p.stderr == nil {
		return
	}
	p.env.stderr.Finish("", time.Hour) // A buffer does not block.
	p.env.stderr = p.stderr
	p.stderr = nil
}

func (p *preview) Write(b []byte) (int, error) {
	if err := p.writing.Wait(); err != nil {
		return 0, err
	}
	repeated := min(len(b), len(p.printed))
	if !bytes.Equal(b[:repeated], p.printed[:repeated]) {
		return 0, errPreviewDiffers
	}
	p.printed = p.printed[repeated:]
	n, err := p.to.Write(b[repeated:])
	return repeated + n, err
}

// Unwrap lets inspect.Cat notice a closed pipe even while it has nothing to print.
func (p *preview) Unwrap() io.Writer { return p.to }

// finish returns the result of a command that has ended with err. reading is the context of its import.
func (p *preview) finish(reading context.Context, err error) error {
	writeErr := p.writing.Wait()
	p.endHoldingNotes()
	if p.heldNotes.Len() > 0 {
		_, _ = p.heldNotes.WriteTo(p.env.stderr)
	}
	if writeErr != nil { // It has cancelled the import.
		return writeErr
	}
	if cause := context.Cause(reading); cause == syscall.EPIPE {
		return cause
	}
	if err == nil && len(p.printed) > 0 {
		return errPreviewDiffers
	}
	return err
}
