package statement

import (
	"bufio"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file reads the text of a signed statement, as Statement.Encode writes it. The text is an input of `sha256sum -c`, with
// comments that have all other facts. The auditor's script check.sh reads the same text, so both must skip the same unknown
// lines.
//
//	# moldtape statement 42, archive ID, node HOST, key FINGERPRINT      header
//	# signed DATE
//	HASH  000041.txt
//	# audit.log from byte 100 to byte 900                                log
//	HASH  000042.audit
//	# stored itch/DAY1@1 1..500 REMARK; segment 7                        accountLine, stored
//	HASH  itch/DAY1@1/1-500.bin
//	HASH  itch/DAY1@1/1-500.times
//	# verdict itch/DAY1@1 1..500 complete                                accountLine
//	# hours 2026-12-23 itch complete, ...                                hours

// ErrMalformed means that a text is no statement.
var ErrMalformed = errors.New("is malformed")

var (
	headerPattern = regexp.MustCompile(`^# moldtape statement (\d{1,18}), archive (\S*), node (\S*), key (\S+)$`)
	signedPattern = regexp.MustCompile(`^# signed (\S+)$`)
	logPattern    = regexp.MustCompile(`^# audit\.log from byte (\d{1,18}) to byte (\d{1,18})$`)
	hoursPattern  = regexp.MustCompile(`^# ((?:hours|corrected) \S+ \S+) (.+)$`)

	// A comment that is not known is skipped. check.sh has the same two patterns. Only that script writes the kind "statement".
	commentPattern = regexp.MustCompile(`^# [a-z][a-z0-9_-]*( |$)`)
	knownPattern   = regexp.MustCompile(`^# (moldtape|signed|rewritten|statement|verdict|hours|corrected|stored|hole|unchecked|doubt|fault|unlisted|pruned|replaced|vanished)( |$)`)
)

// Parse reads a text to its end. The error wraps ErrMalformed, or it is that of r.
func Parse(r io.Reader) (*Statement, error) {
	p := parser{lines: bufio.NewScanner(r)}
	p.advance()
	ok := p.header() && p.log()
	for ok && !p.isAtEnd {
		ok = p.hours() || p.accountLine()
	}
	switch err := p.lines.Err(); {
	case err != nil && err != bufio.ErrTooLong:
		return nil, err
	case err != nil || !ok: // A line that is too long is malformed too.
		return nil, fmt.Errorf("line %d %w", p.number, ErrMalformed)
	}
	return &p.result, nil
}

// A parser has one method for each part of the text. It returns false at a line that does not fit.
type parser struct {
	result  Statement
	lines   *bufio.Scanner
	line    string // the current one
	number  int
	isAtEnd bool
}

// advance reads the next line. It skips the kinds of lines that a later version has added; the signature still covers them.
func (p *parser) advance() {
	for {
		p.isAtEnd = !p.lines.Scan()
		p.line = p.lines.Text()
		p.number++
		if knownPattern.MatchString(p.line) || !commentPattern.MatchString(p.line) {
			return
		}
	}
}

// match consumes the current line if it fits a pattern, and returns the groups.
func (p *parser) match(pattern *regexp.Regexp) []string {
	groups := pattern.FindStringSubmatch(p.line)
	if groups != nil {
		p.advance()
	}
	return groups
}

// hash consumes the current line if it is the hash of a file.
func (p *parser) hash(file string, into *Hash) bool {
	digits, isOfFile := strings.CutSuffix(p.line, "  "+file)
	sum, err := hex.DecodeString(digits)
	if !isOfFile || err != nil || len(sum) != len(into) {
		return false
	}
	*into = Hash(sum)
	p.advance()
	return true
}

func (p *parser) header() bool {
	s := &p.result
	header := p.match(headerPattern)
	signed := p.match(signedPattern)
	if header == nil || signed == nil {
		return false
	}
	s.Number, _ = strconv.ParseUint(header[1], 10, 64) // The pattern limits the digits.
	s.ID = header[2]
	s.Node = header[3]
	s.Key = header[4]
	p.hash(Name(s.Number-1, TextSuffix), &s.Previous) // The first statement of a chain lacks this line.
	var err error
	s.Signed, err = time.Parse(time.RFC3339, signed[1])
	return err == nil
}

func (p *parser) log() bool {
	log := &p.result.Log
	if p.line+"\n" == rewrittenLine {
		log.IsRewritten = true
		p.advance()
	}
	offsets := p.match(logPattern)
	if offsets == nil {
		return false
	}
	log.From, _ = strconv.ParseInt(offsets[1], 10, 64) // The pattern limits the digits.
	log.To, _ = strconv.ParseInt(offsets[2], 10, 64)
	return log.From <= log.To && p.hash(Name(p.result.Number, AuditSuffix), &log.Hash)
}

func (p *parser) hours() bool {
	groups := p.match(hoursPattern)
	if groups != nil {
		p.result.Hours = append(p.result.Hours, Hours{Key: groups[1], Text: groups[2]})
	}
	return groups != nil
}

// accountLine reads "# KIND RECORDING RANGE TEXT", and the hashes of a stored range. An account is what the statement says
// about one recording.
func (p *parser) accountLine() bool {
	words := append(strings.SplitN(p.line, " ", 5), "") // The added word stands for a missing TEXT.
	if len(words) < 5 || words[0] != "#" {
		return false
	}
	ref, isRef := disk.ParseRef(words[2])
	seqs, isRange := parseRange(words[3])
	if !isRef || !isRange {
		return false
	}
	line := Line{Kind(words[1]), seqs, words[4]}
	account := p.accountOf(ref)
	p.advance()
	if line.Kind == storedWord {
		return p.stored(account, line)
	}
	account.State = append(account.State, line)
	return account.State[0].Kind == Verdict // The other lines of a recording must follow its verdict.
}

// accountOf returns the entry that collects the lines of a recording. Those are consecutive, so it is the last one or a new
// one.
func (p *parser) accountOf(r disk.Ref) *Account {
	s := &p.result
	if len(s.Accounts) == 0 || s.Accounts[len(s.Accounts)-1].Ref != r {
		s.Accounts = append(s.Accounts, Account{Ref: r})
	}
	return &s.Accounts[len(s.Accounts)-1]
}

// stored completes a line of the kind "stored" with the two hashes that follow it.
func (p *parser) stored(a *Account, line Line) bool {
	remark, digits, _ := strings.Cut(line.Text, segmentMark)
	segment, err := strconv.ParseUint(digits, 10, 64)
	r := Stored{Range: line.Range, Remark: remark, Segment: segment}
	ok := err == nil && !r.Range.Empty()
	ok = ok && p.hash(FileOf(a.Ref, r.Range, MessagesSuffix), &r.Messages)
	ok = ok && p.hash(FileOf(a.Ref, r.Range, TimesSuffix), &r.Times)
	a.Stored = append(a.Stored, r)
	return ok
}

// parseRange reads the result of Range.String.
func parseRange(text string) (r moldcast.Range, ok bool) {
	from, to, _ := strings.Cut(text, "..")
	first, _ := strconv.ParseUint(from, 10, 64) // After an error, the comparison with text fails.
	last, _ := strconv.ParseUint(to, 10, 64)
	if first > 0 { // Otherwise the text can only be that of the empty range.
		r = moldcast.Range{First: moldcast.Seq(first), Next: moldcast.Seq(last) + 1}
	}
	return r, r.String() == text
}
