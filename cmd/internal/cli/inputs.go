package cli

import (
	"errors"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store/span"
)

// holesFlag is the flag of each command that reads messages, and whose output cannot show all that is wrong with them.
type holesFlag struct {
	AllowHoles bool `name:"allow-holes" help:"Accept an input that is damaged or in doubt, and a file that leaves out lost messages."`
}

// noteRead notes the messages of a span on which the output rests.
func (e *env) noteRead(s span.Span, seqs moldcast.Range) {
	s.Seqs = seqs
	e.spansRead = append(e.spansRead, s)
}

// judgeInputs fails if a capture file was cut or damaged, or if a span of noteRead is damaged or in doubt.
// withSource calls it after the output, because only reading reveals damage.
func (e *env) judgeInputs() error {
	if e.AllowHoles {
		return nil
	}
	if len(e.files.faults) > 0 {
		return errors.New("a capture file has a fault, so messages may be lost; --allow-holes accepts what the file has")
	}
	for _, s := range e.spansRead {
		if err := inspect.CheckDamage(s.View, s.Seqs); err != nil {
			return err
		}
		if err := inspect.CheckDoubts(s.View, s.Seqs); err != nil {
			return err
		}
	}
	return nil
}
