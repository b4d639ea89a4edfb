// Package senders remembers from which addresses a channel records. Each channel has one
// file, senders/CHANNEL.json, with one line of JSON and a checksum. Only the capture of
// that channel writes it. It says nothing about the messages, so it is not verified or uploaded.
package senders

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

const (
	folder   = "senders"
	maxBytes = 64 << 10
)

type content[Sender any] struct {
	Senders []Sender `json:"senders"`
}

func nameOf(channel string) string { return folder + "/" + channel + ".json" }

// Read returns what Write has stored last, or nothing if the channel has no file.
func Read(a *store.Archive, channel string) ([]moldcast.LineSender, error) {
	dir, err := a.Disk()
	if err != nil {
		return nil, err
	}
	_, list, err := read(dir, channel)
	return list, err
}

func read(dir disk.Dir, channel string) (line []byte, _ []moldcast.LineSender, _ error) {
	f, err := dir.Open(nameOf(channel))
	if disk.NotExist(err) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxBytes))
	if err != nil {
		return nil, nil, err
	}
	var c content[moldcast.LineSender]
	line = bytes.TrimSuffix(data, []byte{'\n'})
	if !history.Intact(line) || json.Unmarshal(line, &c) != nil {
		return nil, nil, fmt.Errorf("%s is damaged", dir.Path(nameOf(channel)))
	}
	return line, c.Senders, nil
}

// encode keeps the unknown members of the file, and of each sender that stays.
func encode(dir disk.Dir, channel string, list []moldcast.LineSender) ([]byte, error) {
	line, earlier, _ := read(dir, channel) // Read has reported the error.
	var old, replacement content[json.RawMessage]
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

// Write replaces the senders of a channel durably.
func Write(a *store.Archive, channel string, list []moldcast.LineSender) error {
	dir, err := a.Disk()
	if err != nil {
		return err
	}
	object, err := encode(dir, channel, list)
	if err != nil {
		return err
	}
	if err := dir.Mkdir(folder); err != nil {
		return err
	}
	return dir.WriteFile(nameOf(channel), bytes.NewReader(append(history.WithChecksum(object), '\n')))
}

// AuditTakeover records that a substitute has begun to write the recordings of a channel.
func AuditTakeover(a *store.Archive, channel string, s moldcast.LineSender) error {
	reason := fmt.Sprintf("%v has taken over line %s of channel %s", s.Addr, moldcast.LineName(s.Line), channel)
	return a.Audit(store.AuditEntry{Event: history.AuditSender, Reason: reason})
}
