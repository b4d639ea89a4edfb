package conformance

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
)

// This file keeps the evidence of a failed scenario in a folder, so that the author of the handler can debug it: the
// packets in both directions, the handler's output, and the end of what it has printed.

// The files of a failure.
const (
	pcapFile   = "packets.pcap"
	outputFile = "output"
	cleanFile  = "clean-output"
	logFile    = "stderr"
)

const (
	keptLog     = 256 << 10 // the last bytes of stdout and stderr
	keptSurplus = 1 << 20   // bytes by which a kept output may exceed the right one
)

// logTail keeps the end of what the handler prints.
type logTail struct{ text []byte }

func (l *logTail) Write(b []byte) (int, error) {
	if len(l.text) > 2*keptLog { // Trimming only now and then keeps the copying cheap.
		l.text = append(l.text[:0], l.tail()...)
	}
	l.text = append(l.text, b...)
	return len(b), nil
}

func (l *logTail) tail() []byte { return l.text[max(0, len(l.text)-keptLog):] }

var panicLine = regexp.MustCompile(`(?m)^(panic: |Exception in thread ).*`)

// errorLine returns the line of the log that most likely says why the handler has exited. That is the line that begins the
// stack trace of a Go or Java program, if there is one, and otherwise the last line.
func (l *logTail) errorLine() string {
	text := bytes.TrimSpace(l.text)
	line := text[bytes.LastIndexByte(text, '\n')+1:]
	if found := panicLine.Find(text); found != nil {
		line = found
	}
	return string(line[:min(len(line), 200)])
}

// deleteOldFiles deletes the files of an earlier failure of a scenario, which the user would take for new ones.
func (s *suite) deleteOldFiles(sc *Scenario) {
	dir := filepath.Join(s.Keep, sc.Name)
	if os.Remove(filepath.Join(dir, pcapFile)) != nil {
		return // Without our pcap, the folder may be the user's own.
	}
	for _, name := range []string{outputFile, cleanFile, logFile, ""} { // The empty name removes the folder, if nothing else is in it.
		os.Remove(filepath.Join(dir, name))
	}
}

// keepFiles copies the files of a failed run to Config.Keep, once.
func (r *run) keepFiles() {
	if r.hasKeptFiles {
		return
	}
	r.hasKeptFiles = true
	dir := filepath.Join(r.suite.Keep, r.result.Name)
	if err := r.writeFiles(dir); err != nil {
		r.notef("The files of this failure could not be kept: %v. See --keep.", err)
		return
	}
	r.result.Files = dir
}

func (r *run) writeFiles(dir string) error {
	pcap, err := os.ReadFile(filepath.Join(r.dir, pcapFile))
	if err != nil {
		return err
	}
	files := map[string][]byte{pcapFile: pcap, logFile: r.handler.log.tail()}
	output := &r.handler.output
	if output.exists {
		files[outputFile] = output.read(0, len(output.want)+keptSurplus)
	}
	if output.anyFormat && output.want != nil { // The output was compared with that of a run without faults.
		files[cleanFile] = output.want
	}
	rules := r.suite.Files.Forced()
	if err := rules.Check(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for name, content := range files {
		if err := rules.WriteFile(filepath.Join(dir, name), content); err != nil {
			return err
		}
	}
	return nil
}
