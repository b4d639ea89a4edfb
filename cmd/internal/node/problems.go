package node

import (
	"cmp"
	"slices"
	"sync"

	"github.com/moldtape/moldtape/capture/health"
)

// problems are those of a node that no rule of a channel can find. Any goroutine may use them.
type problems struct{ bySubject sync.Map }

// set replaces the problem of a subject. It ends with a nil error.
func (p *problems) set(subject string, kind health.Kind, err error) {
	if err == nil {
		p.bySubject.Delete(subject)
	} else {
		p.setAll(subject, []health.Problem{{Kind: kind, Text: err.Error()}})
	}
}

// setAll replaces the problems of a subject.
func (p *problems) setAll(subject string, all []health.Problem) { p.bySubject.Store(subject, all) }

func (p *problems) list() (all []health.Problem) {
	for _, some := range p.bySubject.Range {
		all = append(all, some.([]health.Problem)...)
	}
	slices.SortFunc(all, func(a, b health.Problem) int { return cmp.Compare(a.Text, b.Text) })
	return all
}
