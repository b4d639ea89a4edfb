// Package senders remembers from which addresses a channel records. Each channel has one
// file, senders/CHANNEL.json, with one line of JSON and a checksum. Only the capture of
// that channel writes it. It says nothing about the messages, so it is not verified or uploaded.
package senders

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

const (
	folder   = "senders"
	maxBytes = 64 << 10
)

type content struct {
	Senders []moldcast.LineSender `json:"senders"`
}

func nameOf(channel string) string { return folder + "/" + channel + ".json" }

// Read returns what Write has stored last, or nothing if the channel has no file.
func Read(a *store.Archive, channel string) ([]moldcast.LineSender, error) {
	dir, err := a.Disk()
	if err != nil {
		return nil, err
	}
	f, err := dir.Open(nameOf(channel))
	if disk.NotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxBytes))
	if err != nil {
		return nil, err
	}
	var c content
	line := bytes.TrimSuffix(data, []byte{'\n'})
	if !history.Intact(line) || json.Unmarshal(line, &c) != nil {
		return nil, fmt.Errorf("%s is damaged", dir.Path(nameOf(channel)))
	}
	return c.Senders, nil
}

// Write replaces the senders of a channel durably.
func Write(a *store.Archive, channel string, list []moldcast.LineSender) error {
	dir, err := a.Disk()
	if err != nil {
		return err
	}
	object, err := json.Marshal(content{list})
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
