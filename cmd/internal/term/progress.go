package term

import (
	"fmt"
	"io"
	"math"
	"os"
	"sync"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"
	"golang.org/x/sys/unix"
)

// This file shows the progress of long commands, as a bar or a status line. Both draw only on a terminal in the foreground,
// so they never end up in a pipe, a log file or the user's prompt.

// fileOf returns the file behind a stream, or nil.
func fileOf(stream any) *os.File {
	if q, ok := stream.(*Stderr); ok {
		stream = q.out
	}
	f, _ := stream.(*os.File)
	return f
}

// Size returns the size of a terminal, or 80 by 24 if that is unknown. ok is false if the stream is no terminal.
func Size(stream any) (columns, rows int, ok bool) {
	size, err := unix.IoctlGetWinsize(int(fileOf(stream).Fd()), unix.TIOCGWINSZ) // It fails for a nil file.
	if err != nil || size.Col == 0 || size.Row == 0 {
		return 80, 24, err == nil
	}
	return int(size.Col), int(size.Row), true
}

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(stream any) bool {
	_, _, ok := Size(stream)
	return ok
}

// InForeground reports whether a stream is a terminal that this process may read
// and draw on. A job in the background would write into the user's prompt.
func InForeground(stream any) bool {
	if !IsTerminal(stream) {
		return false
	}
	group, err := unix.IoctlGetInt(int(fileOf(stream).Fd()), unix.TIOCGPGRP)
	return err != nil || group == unix.Getpgrp() // It fails on a terminal without job control.
}

// Bar shows the progress of a job in messages, with its rate and the time left, until end
// is called. It shows nothing unless w is a terminal in the foreground.
func Bar(w io.Writer, name string) (update func(done, total uint64), end func()) {
	return newBar(w, name, func(n uint64) string { return Count(n, "message") })
}

// ByteBar is Bar for a job that counts bytes.
func ByteBar(w io.Writer, name string) (update func(done, total uint64), end func()) {
	return newBar(w, name, Bytes)
}

func newBar(w io.Writer, name string, amount func(uint64) string) (update func(done, total uint64), end func()) {
	if !InForeground(w) {
		return func(_, _ uint64) {}, func() {}
	}
	f := rateEstimate{amount: amount}
	describe := func(s decor.Statistics) string { return f.next(time.Now(), s.Current, s.Total) }
	p := mpb.New(mpb.WithOutput(fileOf(w)))
	var bar *mpb.Bar
	var once sync.Once // A job that ends before its first update shows no bar.
	update = func(done, total uint64) {
		once.Do(func() {
			bar = p.AddBar(0, mpb.BarWidth(24), mpb.BarRemoveOnComplete(),
				mpb.PrependDecorators(decor.Name(Plain(name)+" ")), mpb.AppendDecorators(decor.Percentage(), decor.Any(describe)))
		})
		if bar != nil {
			const largest, isComplete = 1 << 62, false // The limit keeps the numbers within an int64.
			bar.SetTotal(int64(min(total, largest)), isComplete)
			bar.SetCurrent(int64(min(done, largest)))
		}
	}
	return update, func() {
		once.Do(func() {}) // No later update may create the bar.
		if bar != nil {
			const erase = true
			bar.Abort(erase)
		}
		p.Wait()
	}
}

// A rateEstimate gives the rate of a job, and the time left. It counts from the first progress
// that it sees, because a job may begin in the middle, as at a checkpoint.
type rateEstimate struct {
	amount      func(uint64) string
	began       time.Time
	first, last int64
}

// next returns the text for the current progress, or "" while there is no rate.
func (f *rateEstimate) next(now time.Time, done, total int64) string {
	beginsPass := f.last == 0 || done < f.last // A job that reads its input twice counts from the beginning again.
	if beginsPass {
		f.began = now
		f.first = done
	}
	f.last = done
	if done == f.first || !now.After(f.began) {
		return ""
	}
	rate := float64(done-f.first) / now.Sub(f.began).Seconds()
	const longest = 1e9 // seconds; a Duration would overflow
	left := min(math.Ceil(float64(max(total-done, 0))/rate), longest)
	return fmt.Sprintf("  %s/s, %v left", f.amount(uint64(rate)), time.Duration(left)*time.Second)
}

// StatusLine redraws one line four times a second, until end is called. It shows
// nothing unless w is a terminal in the foreground.
func StatusLine(w io.Writer, line func() string) (end func()) {
	const eraseRest = "\x1b[K"
	done := make(chan struct{})
	var drawing sync.WaitGroup
	drawing.Go(func() {
		for tick := time.Tick(250 * time.Millisecond); IsTerminal(w); {
			select {
			case <-done:
				return
			case <-tick:
			}
			if columns, _, _ := Size(w); InForeground(w) {
				// The cursor returns to the start, so a log line overwrites this one.
				fmt.Fprintf(w, "%.*s%s\r", columns-1, Plain(line()), eraseRest)
			}
		}
	})
	return func() {
		close(done)
		drawing.Wait()
		if InForeground(w) {
			fmt.Fprint(w, eraseRest)
		}
	}
}
