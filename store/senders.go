package store

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// Each channel has one file that says from which addresses it records. It has one line of
// JSON with a checksum, and only the capture of that channel writes it. It says nothing
// about the messages, so it is not verified or uploaded.
const (
	sendersFolder   = "senders"
	maxSendersBytes = 64 << 10
)

type sendersFile[Sender any] struct {
	Senders []Sender `json:"senders"`
}

func sendersName(channel string) string { return sendersFolder + "/" + channel + ".json" }

// ReadSenders returns what WriteSenders has stored last, or nothing if the channel has no file.
func ReadSenders(a *Archive, channel string) ([]moldcast.LineSender, error) {
	dir, err := a.Disk()
	if err != nil {
		return nil, err
	}
	_, list, err := readSenders(dir, channel)
	return list, err
}

func readSenders(dir disk.Dir, channel string) (line []byte, _ []moldcast.LineSender, _ error) {
	f, err := dir.Open(sendersName(channel))
	if disk.NotExist(err) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxSendersBytes))
	if err != nil {
		return nil, nil, err
	}
	var c sendersFile[moldcast.LineSender]
	line = bytes.TrimSuffix(data, []byte{'\n'})
	if !history.Intact(line) || json.Unmarshal(line, &c) != nil {
		return nil, nil, fmt.Errorf("%s is damaged", dir.Path(sendersName(channel)))
	}
	return line, c.Senders, nil
}

// encodeSenders keeps the unknown members of the file, and of each sender that stays.
func encodeSenders(dir disk.Dir, channel string, list []moldcast.LineSender) ([]byte, error) {
	line, earlier, _ := readSenders(dir, channel) // ReadSenders has reported the error.
	var old, replacement sendersFile[json.RawMessage]
	_ = json.Unmarshal(line, &old) // The line is valid, or empty.
	for _, s := range list {
		var stored []byte
		isSame := func(o moldcast.LineSender) bool { return o.Addr == s.Addr && o.Line == s.Line }
		if i := slices.IndexFunc(earlier, isSame); i >= 0 {
			stored = old.Senders[i]
		}
		object, err := compat.Rewrite(stored, s)
		if err != nil {
			return nil, err
		}
		replacement.Senders = append(replacement.Senders, object)
	}
	return compat.Rewrite(line, replacement)
}

// WriteSenders replaces the senders of a channel durably.
func WriteSenders(a *Archive, channel string, list []moldcast.LineSender) error {
	dir, err := a.Disk()
	if err != nil {
		return err
	}
	object, err := encodeSenders(dir, channel, list)
	if err != nil {
		return err
	}
	if err := dir.Mkdir(sendersFolder); err != nil {
		return err
	}
	return dir.WriteFile(sendersName(channel), bytes.NewReader(append(history.WithChecksum(object), '\n')))
}

// AuditTakeover records that a substitute has begun to write the recordings of a channel.
func AuditTakeover(a *Archive, channel string, s moldcast.LineSender) error {
	reason := fmt.Sprintf("%v has taken over line %s of channel %s", s.Addr, moldcast.LineName(s.Line), channel)
	return a.Audit(AuditEntry{Event: history.AuditSender, Reason: reason})
}
