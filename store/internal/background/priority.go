package background

import (
	"runtime"

	"golang.org/x/sys/unix"

	_ "github.com/moldtape/moldtape/moldcast/support/linuxonly" // On another system, the build fails with one sentence.
)

// WithLowPriority runs fn on a thread of low priority, and waits for it. A seal or another long job must not take the
// processor from a capture, which would lose packets.
//
// Go has no priorities for goroutines, so fn gets a thread of its own. The thread stays locked, and therefore ends with its
// goroutine, because only root could raise its priority again.
func WithLowPriority(fn func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// This is the main thread, which cannot end and would keep the low priority. While it is locked here, the nested
			// call gets another thread.
			defer runtime.UnlockOSThread()
			WithLowPriority(fn)
			return
		}
		_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), nice) // The job works at any priority.
		fn()
	}()
	<-done
}

// nice is the priority of a job beside a capture. It is not the lowest, because each pause of the garbage collector
// waits for the job's thread, and so stops the capture too. On a busy machine that took up to 220 ms at nice 19, and
// 26 ms at nice 5.
const nice = 5

// Signal wakes the receiver of a channel with a buffer of one. It never waits.
func Signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
