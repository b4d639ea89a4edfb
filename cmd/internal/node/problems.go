package node

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/capture/health"
)

// problems collects the faults of a node that no single channel can detect, such as a server that cannot open or a failed
// reload. The status lists them. Each reporter uses its own subject as the key, so that it replaces only its own problems.
// Any goroutine may use it.
type problems struct{ bySubject sync.Map }

// subjectProblems are the problems of one subject. They end when the context while is done.
type subjectProblems struct {
	while context.Context
	all   []health.Problem
}

// set replaces the problem of a subject, and a nil error removes it. The problem also ends with ctx, because a job that
// has stopped can no longer remove it.
func (p *problems) set(ctx context.Context, subject string, kind health.Kind, err error) {
	if err == nil {
		p.bySubject.Delete(subject)
	} else {
		p.bySubject.Store(subject, subjectProblems{ctx, []health.Problem{{Kind: kind, Text: err.Error()}}})
	}
}

// setAll replaces the problems of a subject.
func (p *problems) setAll(subject string, all []health.Problem) {
	p.bySubject.Store(subject, subjectProblems{context.Background(), all})
}

// causeOf returns the cause by which the status groups problems. That is the configuration key that has failed. If a network
// interface is missing, it is that interface instead, because the lines of a feed on it report the same cause.
func causeOf(key, missingInterface string) string {
	if missingInterface != "" {
		return "interface " + missingInterface
	}
	return key
}

func (p *problems) list() (all []health.Problem) {
	for _, value := range p.bySubject.Range {
		if e := value.(subjectProblems); e.while.Err() == nil {
			all = append(all, e.all...)
		}
	}
	slices.SortFunc(all, func(a, b health.Problem) int { return cmp.Compare(a.Text, b.Text) })
	return all
}
