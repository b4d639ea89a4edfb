package node

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/capture/health"
)

// problems are those of a node that no rule of a channel can find. Any goroutine may use them.
type problems struct{ bySubject sync.Map }

// An entry has the problems of one subject. They end when its context is done.
type entry struct {
	while context.Context
	all   []health.Problem
}

// set replaces the problem of a subject. It ends with a nil error, or with ctx, because a part that has stopped cannot withdraw it.
func (p *problems) set(ctx context.Context, subject string, kind health.Kind, err error) {
	if err == nil {
		p.bySubject.Delete(subject)
	} else {
		p.bySubject.Store(subject, entry{ctx, []health.Problem{{Kind: kind, Text: err.Error()}}})
	}
}

// setAll replaces the problems of a subject.
func (p *problems) setAll(subject string, all []health.Problem) {
	p.bySubject.Store(subject, entry{context.Background(), all})
}

// causeOf returns the Cause of a key's problem. The missing interface may be "". Its lines report the same cause.
func causeOf(key, missingInterface string) string {
	if missingInterface != "" {
		return "interface " + missingInterface
	}
	return key
}

func (p *problems) list() (all []health.Problem) {
	for _, value := range p.bySubject.Range {
		if e := value.(entry); e.while.Err() == nil {
			all = append(all, e.all...)
		}
	}
	slices.SortFunc(all, func(a, b health.Problem) int { return cmp.Compare(a.Text, b.Text) })
	return all
}
