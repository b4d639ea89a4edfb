package term

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"
	"golang.org/x/sys/unix"
)

// fileOf returns the file behind a stream, or nil.
func fileOf(stream any) *os.File {
	if q, ok := stream.(*Stderr); ok {
		stream = q.out
	}
	f, _ := stream.(*os.File)
	return f
}

// Size returns the size of a terminal, and false if the stream is none.
func Size(stream any) (columns, rows int, ok bool) {
	f := fileOf(stream)
	if f == nil {
		return 0, 0, false
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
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

// Bar shows a progress bar until end is called. It shows nothing unless w is a
// terminal in the foreground.
func Bar(w io.Writer, name string) (update func(done, total uint64), end func()) {
	if !InForeground(w) {
		return func(_, _ uint64) {}, func() {}
	}
	p := mpb.New(mpb.WithOutput(fileOf(w)), mpb.WithWidth(60))
	bar := p.AddBar(0, mpb.BarRemoveOnComplete(), mpb.PrependDecorators(decor.Name(Plain(name)+" ")), mpb.AppendDecorators(decor.Percentage()))
	update = func(done, total uint64) {
		bar.SetTotal(int64(min(total, 1<<62)), false)
		bar.SetCurrent(int64(min(done, 1<<62)))
	}
	return update, func() {
		bar.Abort(true)
		p.Wait()
	}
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
