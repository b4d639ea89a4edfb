package conformance

import (
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the results of a conformance test, which tries a feed handler with one scenario for each kind of fault. They
// are shown as text, as JSON, or as JUnit XML.

// Verdict is the outcome of a scenario.
type Verdict string

// The verdicts.
const (
	Pass       Verdict = "pass"        // The output is right.
	RequestsOK Verdict = "requests ok" // The handler has no output, so only its requests were judged.
	Fail       Verdict = "fail"        // The output, the requests or the exit code are wrong.
	Skip       Verdict = "skip"        // The scenario does not apply.
)

// Result describes one scenario.
type Result struct {
	Name    string   `json:"name"`
	Verdict Verdict  `json:"verdict"`
	Reason  string   `json:"reason,omitempty"`  // of Fail and Skip
	Details []string `json:"details,omitempty"` // sentences that explain a failure
	Notes   []string `json:"notes,omitempty"`   // sentences about the conditions of the test

	WrongOutput int          `json:"wrong_output,omitempty"` // counts the messages of the output from 1
	WantedSeq   moldcast.Seq `json:"wanted_seq,omitempty"`   // the first message that is wrong or missing
	Repeat      string       `json:"repeat,omitempty"`       // the flags that repeat a failure
	Files       string       `json:"files,omitempty"`        // the folder with its files

	Requests    int     `json:"requests"`
	HostDropped uint64  `json:"host_dropped"` // packets for which the handler's sockets had no room
	Seconds     float64 `json:"seconds"`
}

// Lines returns all that follows the verdict and the reason, for people.
func (r *Result) Lines() []string {
	lines := slices.Concat(r.Details, r.Notes)
	if r.Repeat != "" {
		lines = append(lines, "Repeat: "+r.Repeat)
	}
	if r.Files != "" {
		lines = append(lines, "Files: "+r.Files)
	}
	return lines
}

// Report is the result of `conformance --json`.
type Report struct {
	Feed     string           `json:"feed"`
	Session  moldcast.Session `json:"session"`
	FirstSeq moldcast.Seq     `json:"first_seq"`
	Messages uint64           `json:"messages"`
	Seed     uint64           `json:"seed"`

	Passed     int       `json:"passed"`
	RequestsOK int       `json:"requests_ok"`
	Failed     int       `json:"failed"`
	Skipped    int       `json:"skipped"`
	Seconds    float64   `json:"seconds"`
	Scenarios  []*Result `json:"scenarios"`
}

// setSample notes which messages most scenarios send.
func (r *Report) setSample(s *suite) {
	r.Feed = s.Feed
	r.Session = s.sample.session()
	r.FirstSeq = s.sample.First
	r.Messages = s.sample.Len()
}

func (r *Report) add(result *Result) {
	r.Scenarios = append(r.Scenarios, result)
	r.Seconds += result.Seconds
	switch result.Verdict {
	case Pass:
		r.Passed++
	case RequestsOK:
		r.RequestsOK++
	case Fail:
		r.Failed++
	case Skip:
		r.Skipped++
	}
}

type junitSuite struct {
	Name     string      `xml:"name,attr"`
	Tests    int         `xml:"tests,attr"`
	Failures int         `xml:"failures,attr"`
	Errors   int         `xml:"errors,attr"`
	Skipped  int         `xml:"skipped,attr"`
	Time     string      `xml:"time,attr"`
	Cases    []junitCase `xml:"testcase"`
}

type junitCase struct {
	Name    string        `xml:"name,attr"`
	Class   string        `xml:"classname,attr"`
	Time    string        `xml:"time,attr"`
	Failure *junitMessage `xml:"failure"`
	Error   *junitMessage `xml:"error"`
	Skipped *junitMessage `xml:"skipped"`
	Out     string        `xml:"system-out,omitempty"`
}

type junitMessage struct {
	Message string `xml:"message,attr"`
	Text    string `xml:",chardata"`
}

// WriteJUnit writes the report as JUnit XML for a CI system, with one test case for each scenario. An error of Run becomes
// one more case, so that an unfinished run does not look like a passed one.
func (r *Report) WriteJUnit(w io.Writer, runErr error) error {
	const name = "moldtape.conformance"
	suite := junitSuite{Name: name, Failures: r.Failed, Skipped: r.Skipped, Time: fmt.Sprintf("%.3f", r.Seconds)}
	for _, result := range r.Scenarios {
		c := junitCase{Name: result.Name, Class: name + "." + r.Feed, Time: fmt.Sprintf("%.3f", result.Seconds)}
		text := strings.Join(result.Lines(), "\n")
		switch result.Verdict {
		case Fail:
			c.Failure = &junitMessage{result.Reason, result.Reason + "\n" + text}
		case Skip:
			c.Skipped = &junitMessage{Message: result.Reason}
		default:
			c.Out = strings.TrimSpace(string(result.Verdict) + "\n" + text)
		}
		suite.Cases = append(suite.Cases, c)
	}
	if runErr != nil {
		suite.Errors++
		suite.Cases = append(suite.Cases, junitCase{Name: "unfinished", Class: name, Time: "0", Error: &junitMessage{Message: runErr.Error()}})
	}
	suite.Tests = len(suite.Cases)
	text, _ := xml.MarshalIndent(struct {
		XMLName xml.Name   `xml:"testsuites"`
		Suite   junitSuite `xml:"testsuite"`
	}{Suite: suite}, "", "  ") // It has only numbers and texts.
	_, err := fmt.Fprintf(w, "%s%s\n", xml.Header, text)
	return err
}
