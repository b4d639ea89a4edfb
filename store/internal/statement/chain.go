package statement

import (
	"context"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// A Chain is the sum of an archive's signed statements. Each statement lists the hashes of new messages, and has the hash of
// the statement before it, so none can be changed or removed unnoticed.
//
// Read checks these links, the signatures and the timestamps. The signer uses the result to learn what is listed already, and
// a verification to learn what the archive must still hold. If a user has begun a new chain, only that one counts.
type Chain struct {
	Links      []Link // the texts that can be read, in order
	Recordings map[disk.Ref]*Recording
	Hours      map[string]string // the newest verdict on the trading hours of each channel and date, by Hours.Key
	Faults     []verdict.Fault

	// Judged is the last statement with a line about trading hours, or the zero Link. A later statement has no such line, either
	// because no verdict had changed, or because an error kept the hours from being judged.
	Judged Link

	// Last is the highest number that was used, even if that statement is lost.
	Last uint64

	// IsBroken says that a text is missing or cannot be trusted. Nobody knows then what is
	// listed, so the chain cannot be continued.
	IsBroken bool
}

// A Link is one statement of a chain.
type Link struct {
	Number  uint64
	Hash    Hash   // of its text
	Key     string // the fingerprint of the public key
	Signed  time.Time
	Stamped time.Time // zero without a valid timestamp
	Log     LogPart   // the part of the audit log that it covers

	AwaitsStamp bool   // neither this statement nor a later one has a timestamp file yet
	Issuer      string // of the certificate in its timestamp

	isSigned bool
}

// Recording is what a chain says about one recording. A statement lists messages by giving their hashes. An Unlisted line
// names messages that are held, but whose hashes a later statement must give.
type Recording struct {
	Listed       moldcast.Set // the messages whose hashes a statement has
	Named        moldcast.Set // what the archive must hold: Listed, and in a directory also the ranges of Unlisted lines
	Statement    uint64       // the number of the last statement that lists a range, or 0
	LastUnlisted uint64       // that of the last one with an Unlisted line, or 0
	Mentioned    uint64       // that of the last one with any line about the recording
	Days         Days         // the days to which the statements assign it

	// Read keeps these details only for the recordings that its caller wants.
	Stored []Stored // the listed ranges with their hashes
	State  []Line   // the verdict and the further lines of the last statement that mentions it
}

// Has reports whether the state has a line of this kind for exactly this range.
func (r *Recording) Has(k Kind, seqs moldcast.Range) bool {
	return slices.ContainsFunc(r.State, func(l Line) bool { return l.Kind == k && l.Range == seqs })
}

// Unhashed returns the messages that were held at the time of a statement, but that none lists.
func (r *Recording) Unhashed() []moldcast.Range { return r.Listed.Missing(r.Named.Ranges()...) }

// Absent returns the recordings that had messages, and that a sorted list lacks.
func (c *Chain) Absent(present []disk.Ref) (absent []disk.Ref) {
	for ref, r := range c.Recordings {
		if _, exists := slices.BinarySearchFunc(present, ref, disk.Ref.Compare); !exists && r.Named.Len() > 0 {
			absent = append(absent, ref)
		}
	}
	slices.SortFunc(absent, disk.Ref.Compare)
	return absent
}

// Newest returns the last link, or the zero Link.
func (c *Chain) Newest() Link {
	if len(c.Links) == 0 {
		return Link{}
	}
	return c.Links[len(c.Links)-1]
}

// NewestStamped returns the last link with a valid timestamp, or the zero Link.
func (c *Chain) NewestStamped() Link {
	for _, l := range slices.Backward(c.Links) {
		if !l.Stamped.IsZero() {
			return l
		}
	}
	return Link{}
}

// NewestStamp returns the time of the last timestamp, or the zero time.
func (c *Chain) NewestStamp() time.Time { return c.NewestStamped().Stamped }

// MaxGap is the longest time between two timestamps that an auditor accepts. It is a day with some margin.
const MaxGap = 26 * time.Hour

// A Gap is a time of more than MaxGap without a timestamp. It matters to an auditor, because a chain that was written anew has
// one too: old timestamps cannot be forged.
type Gap struct{ Before, After Link }

func (g Gap) String() string {
	return fmt.Sprintf("nothing was stamped between %s and %s, which an auditor cannot tell from a rewrite; document the outage",
		g.Before.Stamped.Format(time.RFC3339), g.After.Stamped.Format(time.RFC3339))
}

// Gaps lists the gaps in order.
func (c *Chain) Gaps() (gaps []Gap) {
	var latest Link
	for _, link := range c.Links {
		if !latest.Stamped.IsZero() && link.Stamped.Sub(latest.Stamped) > MaxGap {
			gaps = append(gaps, Gap{latest, link})
		}
		if link.Stamped.After(latest.Stamped) {
			latest = link
		}
	}
	return gaps
}

// Restart forgets all statements except for their numbers.
func (c *Chain) Restart() {
	*c = Chain{Recordings: map[disk.Ref]*Recording{}, Hours: map[string]string{}, Last: c.Last}
}

// Read reads and checks all statements. It keeps the details of the recordings that isWanted
// accepts. Damage is in Chain.Faults. An error means that a file cannot be reached.
func Read(ctx context.Context, files disk.Reader, isWanted func(disk.Ref) bool) (*Chain, error) {
	names, err := files.List(disk.EvidenceDir)
	if err != nil {
		return nil, err
	}
	// A timestamp is written after its text, so a timestamp without a text shows that the text was deleted.
	stamped := disk.NumbersIn(names, StampSuffix)
	numbers := slices.Concat(disk.NumbersIn(names, TextSuffix), stamped)
	slices.Sort(numbers)
	r := reader{chain: &Chain{}, files: files, isWanted: isWanted}
	if len(stamped) > 0 {
		r.lastStamped = stamped[len(stamped)-1]
	}
	r.chain.Restart()
	for _, number := range slices.Compact(numbers) {
		if err := r.read(ctx, number); err != nil {
			return nil, err
		}
	}
	// Each text but the newest is confirmed by the hash in the next one, so only the newest depends on its signature.
	if len(r.chain.Links) > 0 && !r.chain.Newest().isSigned {
		r.chain.IsBroken = true
	}
	return r.chain, nil
}

type reader struct {
	chain       *Chain
	files       disk.Reader
	isWanted    func(disk.Ref) bool
	lastStamped uint64 // Statements are stamped in order, so each earlier one had a timestamp.
}

const advice = "; run `moldtape restore` with a copy that has the file, or else `moldtape evidence sign --new-chain REASON`"

func (c *Chain) addFault(number uint64, suffix, problem string) {
	c.Faults = append(c.Faults, verdict.Fault{File: Path(number, suffix), Problem: problem + advice})
}

func (c *Chain) addBreak(number uint64, problem string) {
	c.addFault(number, TextSuffix, problem)
	c.IsBroken = true
}

// advanceTo notes the statements that are missing before a number.
func (c *Chain) advanceTo(number uint64) {
	if number > c.Last+1 {
		c.addBreak(number-1, "the statement is missing")
	}
	c.Last = number
}

// read checks the four files of one statement, and adds it to the chain. It records damage as a fault, and returns only other
// errors.
func (r *reader) read(ctx context.Context, number uint64) error {
	c := r.chain
	c.advanceTo(number)
	short, long := sha256.New(), sha512.New() // The next statement and the timestamp have the SHA-256, and the signature has the SHA-512.
	s, err := r.parse(number, io.MultiWriter(short, long))
	switch {
	case disk.LostForGood(err):
		c.addBreak(number, "the statement is missing")
		return nil
	case errors.Is(err, ErrMalformed):
		c.addBreak(number, "the statement is damaged: "+err.Error())
		return nil
	case err != nil:
		return err
	}
	link := Link{Number: number, Hash: Hash(short.Sum(nil)), Key: s.Key, Signed: s.Signed, Log: s.Log}
	signature, err := r.readSmall(number, SignatureSuffix)
	if err != nil && !disk.LostForGood(err) {
		return err
	}
	link.isSigned = checkSignature(signature, long.Sum(nil), s.Key) == nil
	c.checkPlace(s, link.isSigned)
	if err := r.checkStamp(&link); err != nil {
		return err
	}
	c.Links = append(c.Links, link)
	r.addAccounts(s)
	for _, h := range s.Hours {
		c.Hours[h.Key] = h.Text
		c.Judged = link
	}
	return r.checkLogPart(ctx, link)
}

func (r *reader) parse(number uint64, hashes io.Writer) (*Statement, error) {
	f, err := r.files.Open(Path(number, TextSuffix))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	s, err := Parse(io.TeeReader(f, hashes))
	if err == nil && s.Number != number {
		return nil, fmt.Errorf("its number %w", ErrMalformed)
	}
	return s, err
}

// readSmall reads a signature or a timestamp.
func (r *reader) readSmall(number uint64, suffix string) ([]byte, error) {
	f, err := r.files.Open(Path(number, suffix))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, MaxStamp))
}

// checkPlace checks that a statement has the hash of its predecessor, or begins a new chain. It also reports a bad signature.
func (c *Chain) checkPlace(s *Statement, isSigned bool) {
	previous := c.Newest()
	switch {
	case s.BeginsChain() && isSigned: // Without a signature, anybody could make the earlier statements void.
		c.Restart()
	case previous.Number == s.Number-1 && previous.Hash != s.Previous:
		c.addBreak(s.Number, "it does not follow the statement before it, so one of them was changed")
	}
	if !isSigned {
		c.addFault(s.Number, SignatureSuffix, "the signature is missing, or it does not match the statement")
	}
}

func (r *reader) checkStamp(link *Link) error {
	answer, err := r.readSmall(link.Number, StampSuffix)
	if disk.NotExist(err) {
		link.AwaitsStamp = link.Number >= r.lastStamped
		if !link.AwaitsStamp {
			r.chain.addFault(link.Number, StampSuffix, "the timestamp is missing")
		}
		return nil
	}
	if err != nil && !disk.LostForGood(err) {
		return err
	}
	stamp, err := parseStamp(answer, link.Hash)
	if err != nil {
		r.chain.addFault(link.Number, StampSuffix, err.Error())
		return nil
	}
	link.Stamped = stamp.Time
	link.Issuer = stamp.Issuer
	return nil
}

// checkLogPart compares the statement's copy of the new part of the audit log with its hash.
func (r *reader) checkLogPart(ctx context.Context, link Link) error {
	sum, _, err := disk.HashFile(ctx, disk.OpenerOf(r.files, Path(link.Number, AuditSuffix)))
	if err != nil && !disk.LostForGood(err) {
		return err
	}
	if sum != fmt.Sprintf("%x", link.Log.Hash) {
		r.chain.addFault(link.Number, AuditSuffix, "the file is missing, or it differs from its hash in the statement")
	}
	return nil
}

// addAccounts adds what a statement says about each recording to the chain.
func (r *reader) addAccounts(s *Statement) {
	c := r.chain
	// Unlisted messages may still lie in a journal. Only a directory must hold them, because a bucket gets no journals.
	_, hasJournals := r.files.(disk.Dir)
	for _, a := range s.Accounts {
		if c.Recordings[a.Ref] == nil {
			c.Recordings[a.Ref] = &Recording{}
		}
		recording := c.Recordings[a.Ref]
		if len(a.State) > 0 {
			isFirstMention := recording.Mentioned == 0
			recording.Days.add(a.State[0].Text, isFirstMention) // The first line of a state is the verdict.
		}
		recording.Mentioned = s.Number
		for i, stored := range a.Stored {
			recording.Listed.Add(stored.Range)
			recording.Named.Add(stored.Range)
			recording.Statement = s.Number
			a.Stored[i].Statement = s.Number
			a.Stored[i].Remark = "" // This substring would keep its whole line in memory.
		}
		for _, line := range a.State {
			if line.Kind == Unlisted && hasJournals {
				recording.Named.Add(line.Range)
				recording.LastUnlisted = s.Number
			}
		}
		if r.isWanted(a.Ref) {
			recording.Stored = append(recording.Stored, a.Stored...)
			recording.State = a.State
		}
	}
}
