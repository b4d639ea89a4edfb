package httpd

import (
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/verify"
)

// This file serves /days, the console's grid of a week: for each channel and date, the last known verdict, and
// the commands that an operator should run next. It verifies nothing, but reads the verdicts that were stored before.

// daysAnswer is the answer of /days.
type daysAnswer struct {
	Cells    []gridCell               `json:"cells"`
	States   []verify.State           `json:"states"` // the most urgent one first
	Meanings map[verify.State]meaning `json:"meanings"`
	IsBucket bool                     `json:"is_bucket"` // A bucket keeps no verdicts.
}

type gridCell struct {
	verify.Cell
	Text     string            `json:"text"`     // the count of messages, and the reasons for the verdict
	Commands map[string]string `json:"commands"` // by their verb
}

// A meaning explains a state, and names the commands that help.
type meaning struct {
	Word  string   `json:"word"`
	Tone  string   `json:"tone"` // selects the colour
	Text  string   `json:"text"`
	Verbs []string `json:"verbs"` // the keys of gridCell.Commands that the page offers
}

var (
	toVerify = []string{"verify"}
	toRepair = []string{"repair", "verify"}
)

var meanings = map[verify.State]meaning{
	verify.State(store.Incomplete):   {"incomplete", "bad", "Messages are lost, or a file has a fault.", toRepair},
	verify.State(verify.NotRecorded): {"not recorded", "bad", "No message is stored for the trading hours.", toRepair},
	verify.State(store.Unverified):   {"unverified (in doubt)", "warn", "The check has found a possible restart, or an outage or a silence that may hide messages.", toRepair},
	verify.NotVerified:               {"not verified", "warn", "This day was not verified as it is now.", toVerify},
	verify.Running:                   {"not over", "idle", "A day gets its verdict when it is over.", nil},
	verify.State(store.Intact):       {"intact", "idle", "No fault is known, but this may be only a part of the day.", toRepair},
	verify.State(store.Complete):     {"complete", "good", "Every message is stored.", nil},
	verify.State(verify.Unknown):     {"absent", "idle", "There is no recording, and no key hours that would require one.", nil},
	verify.State(verify.Closed):      {"no trading", "idle", "It is a weekend or a holiday.", nil},
}

// serveDays answers through console.shared, which caches each answer for a while under its URL. It first adds the time of the
// last stored verdict to that URL. So a user who has just run `verify` sees its result, and not an older answer.
func (c *console) serveDays(w http.ResponseWriter, r *http.Request) {
	r = r.Clone(r.Context())
	r.URL.RawQuery += fmt.Sprintf("&stored=%d", cache.VerdictsModified(c.Archive))
	c.shared(c.days)(w, r)
}

// days describes the week that ends with the parameter "until".
func (c *console) days(query url.Values) (any, error) {
	until, isDate := hours.ParseDate(query.Get("until"))
	if !isDate {
		return nil, badQueryf("until %q: want a date such as 2026-12-23", query.Get("until"))
	}
	cells, err := verify.Grid(c.Archive, time.Now().In(c.Zone), until)
	if err != nil {
		return nil, refusal{err, http.StatusServiceUnavailable}
	}
	_, diskErr := c.Archive.Disk() // It fails if the archive is no local directory.
	a := daysAnswer{States: verify.States, Meanings: meanings, IsBucket: diskErr != nil}
	// The commands need the zone, because it decides where a date begins for a channel without trading hours.
	command := term.Commander("--archive", c.archiveName(), "--tz", c.Zone.String())
	for _, cell := range slices.DeleteFunc(cells, func(cell verify.Cell) bool { return !isIn(c.Channels, cell) }) {
		name := path.Join(cell.Channel, cell.Date)
		commands := map[string]string{"verify": command("verify", name), "repair": command("repair", name, "--from", "SUPPLIER")}
		contents, _ := explain.Parts(cell.Result.Recordings, explain.ShortClause)
		text := strings.TrimSuffix(contents+"; "+explain.WhatHappened(&cell.Result, c.Zone), "; ")
		a.Cells = append(a.Cells, gridCell{cell, text, commands})
	}
	return a, nil
}
