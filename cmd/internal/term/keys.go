package term

import (
	"context"
	"time"

	"golang.org/x/sys/unix"
)

const keyPoll = 100 * time.Millisecond

// ReadKeys passes each key to handle until ctx is done. A key is one character,
// or up, down, left or right. It returns at once unless stdin is a terminal, and it
// reads nothing while the process is in the background. Ctrl-C keeps its effect.
func ReadKeys(ctx context.Context, stdin any, handle func(key string)) {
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
			mode.Cc[unix.VMIN], mode.Cc[unix.VTIME] = 1, 0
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
		splitKeys(buf[:n], handle)
	}
}

// splitKeys decodes one read. An arrow is ESC, then [ or O, then a letter.
func splitKeys(b []byte, handle func(key string)) {
	arrows := map[byte]string{'A': "up", 'B': "down", 'C': "right", 'D': "left"}
	for len(b) > 0 {
		isEscape := len(b) >= 3 && b[0] == 0x1b && (b[1] == '[' || b[1] == 'O')
		if isEscape && arrows[b[2]] != "" {
			handle(arrows[b[2]])
			b = b[3:]
		} else {
			handle(string(b[:1]))
			b = b[1:]
		}
	}
}
