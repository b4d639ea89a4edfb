package evidence

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/statement"
)

// Status describes the chain of statements, for monitoring. A statement is a signed text that lists the hashes of new messages.
type Status struct {
	Statements int
	Signed     time.Time // of the newest statement, or zero
	Stamped    time.Time // of the newest timestamp, or zero
	Problem    string    // why the chain is broken or cannot be read, or ""
	Unchecked  string    // why this archive shows no statements although it has some, or ""

	// Recordings has those with listed messages. It is shared, and must not be changed.
	Recordings map[store.Ref]Listing
}

// Listing describes the last statement that lists messages of a recording.
type Listing struct {
	Statement uint64
	Signed    time.Time
	Stamped   time.Time // zero without a timestamp
	Messages  uint64    // in all statements
}

// A Watcher keeps the Status of one archive for a server, which asks for it often. Checking the chain reads every statement, so
// the Watcher does that only when something may have changed. Its zero value is ready, and it is safe for concurrent use.
type Watcher struct {
	mu     sync.Mutex
	names  []string  // the files of the statements at the last reading
	read   time.Time // of the last reading
	status Status
}

// rereadEvery is the time after which a Watcher finds a file that was changed in place.
const rereadEvery = time.Hour

// Status lists the files of the statements. It reads them all again if a name has changed,
// while there is a problem, and once an hour.
func (w *Watcher) Status(a *store.Archive) Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.update(a); err != nil {
		w.status.Problem = err.Error()
	}
	return w.status
}

func (w *Watcher) update(a *store.Archive) error {
	files, err := a.Backend().Statements()
	if err != nil { // The archive cannot offer its statements. That is no fault of the chain, so it is not a Problem.
		w.names = nil
		w.read = time.Time{}
		w.status = Status{Unchecked: err.Error()}
		return nil
	}
	names, err := files.List(disk.EvidenceDir)
	now := a.Now()
	isCurrent := slices.Equal(names, w.names) && w.status.Problem == "" && now.Sub(w.read).Abs() < rereadEvery
	if err != nil || isCurrent {
		return err
	}
	needsDetails := func(store.Ref) bool { return false }
	chain, err := statement.Read(context.Background(), files, needsDetails)
	if err != nil {
		return err
	}
	// This adds a fault to the chain if the audit log names statements that were deleted.
	if _, err := chain.CompareWithLog(files); err != nil {
		return err
	}
	w.names = names
	w.read = now
	w.status = statusOf(chain)
	return nil
}

func statusOf(c *statement.Chain) Status {
	s := Status{Statements: len(c.Links), Signed: c.Newest().Signed, Stamped: c.NewestStamp(), Recordings: map[store.Ref]Listing{}}
	if len(c.Faults) > 0 {
		s.Problem = c.Faults[0].String()
	}
	statements := map[uint64]statement.Link{} // by number
	for _, link := range c.Links {
		statements[link.Number] = link
	}
	for ref, r := range c.Recordings {
		if link, isListed := statements[r.Statement]; isListed { // r.Statement is the last one that lists its messages, or 0.
			s.Recordings[ref] = Listing{link.Number, link.Signed, link.Stamped, r.Listed.Count()}
		}
	}
	return s
}
