package main

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/backup"
	"github.com/moldtape/moldtape/store/calendar"
	"github.com/moldtape/moldtape/store/evidence"
)

// This file times the two commands that a plant runs each night, `evidence sign` and `backup`. Their work should depend on the
// new day, and not on the age of the archive. So the same night is measured for a young and for an old archive.
//
// The earlier days and their nights are made through the Go API, with a clock that is set back. The measured day is yesterday,
// so that the commands can use the real clock. A measurement must therefore not span midnight in UTC.

const (
	nightHours = "Mon-Sun 09:00-16:00 UTC"
	nightKey   = "night.key"
	youngAge   = 4 // days, in the middle of the first week
	weekLength = 5 // days of a long session

	// These lie in the folder of a nightPlant.
	nightArchive, nightBackup = "/archive", "/backup"
)

// A nightPlant is an archive with its backup. Each channel has one session a day.
type nightPlant struct {
	folder   string
	age      int // the number of days, including the measured one
	channels int
	feed     *bench.Feed // one day of one channel

	hasLongSession bool // the first channel has one session for the last days, as CME has for a week
}

// nightly compares the nightly jobs after 60 days with those of the first week. Other load only adds to a wall time, so each figure is the best of its runs.
func (s *benchmark) nightly() {
	pinSelf(bothCores)
	defer removeAll("night*")
	writeKey(nightKey)
	channels, oldAge := max(2, s.scaled(50)/3), min(60, s.scaled(60))
	feed := bench.Generate(s.dayLength/1000, small.messages)
	young := nightPlant{folder: "night-young", age: youngAge, channels: channels, feed: feed}
	old := nightPlant{folder: "night-old", age: oldAge, channels: channels, feed: feed}
	weekly := nightPlant{folder: "night-weekly", age: weekLength, channels: channels, feed: feed, hasLongSession: true}
	s.notef("The nights follow a day of %s with %s each.", term.Count(channels, "channel"), term.Count(feed.Messages, "message"))

	times := s.timeNights(young, old, weekly)
	ofYoung := times[0]
	ofOld := times[1]
	ofWeekly := times[2]
	oldDay := fmt.Sprintf(" after day %d", oldAge)
	s.addNight("`evidence sign`"+oldDay, ofOld.sign, ofYoung.sign)
	s.addNight("`backup`"+oldDay, ofOld.backup, ofYoung.backup)
	s.addNight("`evidence sign` at the end of one channel's session of a week", ofWeekly.sign, ofYoung.sign)
}

// nightTimes has the seconds of all runs of both commands.
type nightTimes struct{ sign, backup []float64 }

// timeNights lets the plants take turns.
func (s *benchmark) timeNights(plants ...nightPlant) []nightTimes {
	for _, p := range plants {
		p.recordPast()
	}
	times := make([]nightTimes, len(plants))
	for range s.runs {
		for i, p := range plants {
			signing, copying := p.timeLastNight()
			times[i].sign = append(times[i].sign, signing)
			times[i].backup = append(times[i].backup, copying)
		}
	}
	return times
}

// addNight compares a night with that of the young archive.
func (s *benchmark) addNight(figure string, times, ofYoung []float64) {
	r := row{figure: figure, unit: " s", own: slices.Min(times), lowerIsBetter: true}
	s.add(r.beside("a night of week 1", slices.Min(ofYoung)).withLimit(1.5))
}

// recordPast records, signs and copies all days before the measured one.
func (p nightPlant) recordPast() {
	check(os.Mkdir(p.folder, 0o700))
	key := must(evidence.ReadKey(nightKey))
	for day := 1; day < p.age; day++ {
		p.recordDay(day)
		night := p.midnightOf(day + 1).Add(2 * time.Hour)
		a := must(store.Open(p.folder+nightArchive, store.Options{Clock: func() time.Time { return night }}))
		must(evidence.Sign(context.Background(), a, evidence.SignOptions{Key: key}))
		must(backup.Run(context.Background(), a, p.folder+nightBackup))
		check(a.Close())
	}
}

// timeLastNight adds the last day to a copy of the plant, and returns the seconds of both commands.
func (p nightPlant) timeLastNight() (signing, copying float64) {
	run([]string{"cp", "--archive", p.folder, "night-copy"})
	p.folder = "night-copy"
	defer removeAll(p.folder)
	runNight := func() (signing, copying float64) {
		run([]string{"sync"}) // Otherwise the commands would wait for the writes of this benchmark.
		signing = wallTime(bothCores, moldtape(p.folder+nightArchive, "evidence", "sign", "--key", nightKey, "--tz", "UTC"))
		copying = wallTime(bothCores, moldtape(p.folder+nightArchive, "backup", p.folder+nightBackup))
		return signing, copying
	}
	runNight() // This leaves the caches as the program would have left them the night before.
	p.recordDay(p.age)
	return runNight()
}

// midnightOf returns the beginning of a day, which counts from 1.
func (p nightPlant) midnightOf(day int) time.Time {
	return time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, day-p.age-1)
}

// recordDay stores and seals one day of all channels.
func (p nightPlant) recordDay(day int) {
	evening := p.midnightOf(day).Add(17 * time.Hour)
	a := must(store.OpenWriter(p.folder+nightArchive, store.Options{Batch: true, Clock: func() time.Time { return evening }}))
	var calendarOfAll hours.Calendar
	check(calendarOfAll.Week.UnmarshalText([]byte(nightHours)))
	calendars := map[string]hours.Calendar{}
	var recordings []*store.Recording
	for i := range p.channels {
		channel := fmt.Sprintf("c%03d", i)
		calendars[channel] = calendarOfAll
		firstDay, lastDay := day, day // of the session
		if p.hasLongSession && i == 0 {
			firstDay, lastDay = 1, p.age
		}
		session := must(moldcast.ParseSession(p.midnightOf(firstDay).Format("20060102")))
		r := must(a.Record(store.Ref{Channel: channel, Session: session, Take: 1}))
		next := p.appendDay(r, day, (day-firstDay)*p.feed.Messages)
		if day == lastDay {
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: next, Stamp: moldcast.StampOf(evening)})
		}
		recordings = append(recordings, r)
	}
	for _, r := range recordings {
		check(r.Close())
	}
	check(a.Seal(context.Background(), nil))
	check(calendar.StoreForCapture(a, calendars, ""))
	check(a.Close())
}

// appendDay spreads the feed from 08:30 to 16:30, after some earlier messages of the session. It returns the next number.
func (p nightPlant) appendDay(r *store.Recording, day, earlier int) moldcast.Seq {
	begin := p.midnightOf(day).Add(8*time.Hour + 30*time.Minute)
	pause := 8 * time.Hour / time.Duration(len(p.feed.Pieces))
	for i, piece := range p.feed.Pieces {
		piece.First += moldcast.Seq(earlier)
		piece.Time = moldcast.StampOf(begin.Add(time.Duration(i) * pause))
		piece.Arrival = piece.Time
		must(r.Append(piece))
	}
	return moldcast.Seq(1 + earlier + p.feed.Messages)
}

// writeKey writes a new key for signed statements.
func writeKey(name string) {
	_, key, err := ed25519.GenerateKey(nil)
	check(err)
	block := &pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}
	check(os.WriteFile(name, pem.EncodeToMemory(block), 0o600))
}
