package term

import (
	"context"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	_ "github.com/moldtape/moldtape/moldcast/support/linuxonly" // On another system, the build fails with one sentence.
)

// keyPoll is how soon ReadKeys notices the end of its context, or a return to the foreground.
const keyPoll = 100 * time.Millisecond

// ReadKeys lets a user control a running replay. It switches the terminal to single keys without echo, and passes each key
// to handle until ctx is done. An arrow key is one of ↑ ↓ ← →. It returns at once unless stdin is a terminal, and it reads
// nothing while the process is in the background. Ctrl-C keeps its effect.
func ReadKeys(ctx context.Context, stdin any, handle func(key rune)) {
	if !IsTerminal(stdin) {
		return
	}
	fd := int(fileOf(stdin).Fd())
	var original *unix.Termios
	defer func() {
		if original != nil && InForeground(stdin) { // In the background, the shell has restored it.
			_ = unix.IoctlSetTermios(fd, unix.TCSETS, original)
		}
	}()
	var buf [64]byte
	for ctx.Err() == nil {
		if !InForeground(stdin) { // A read would stop the process.
			time.Sleep(keyPoll)
			continue
		}
		// The shell restores line mode at Ctrl-Z, so the mode is checked each time.
		if mode, err := unix.IoctlGetTermios(fd, unix.TCGETS); err == nil && mode.Lflag&unix.ICANON != 0 {
			original = new(*mode)
			mode.Lflag &^= unix.ICANON | unix.ECHO
			mode.Cc[unix.VMIN], mode.Cc[unix.VTIME] = 1, 0  // A read returns with the first byte, and has no timeout.
			_ = unix.IoctlSetTermios(fd, unix.TCSETS, mode) // If it fails, keys need Enter.
		}
		ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(keyPoll.Milliseconds()))
		if ready <= 0 || !InForeground(stdin) {
			continue
		}
		n, err := unix.Read(fd, buf[:])
		if n <= 0 || err != nil {
			return
		}
		for _, key := range arrows.Replace(string(buf[:n])) {
			handle(key)
		}
	}
}

// arrows decodes the arrow keys. Each is ESC, then [ or O, then a letter.
var arrows = strings.NewReplacer(
	"\x1b[A", "↑", "\x1b[B", "↓", "\x1b[C", "→", "\x1b[D", "←",
	"\x1bOA", "↑", "\x1bOB", "↓", "\x1bOC", "→", "\x1bOD", "←",
)
