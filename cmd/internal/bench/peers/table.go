package main

import (
	"fmt"
	"io"
	"log"

	"github.com/moldtape/moldtape/cmd/internal/bench"
)

// This file collects the results of the comparison, and prints them as one Markdown table.

// A row compares one figure of moldtape with that of a known tool.
type row struct {
	figure, unit  string  // the title of the row, and the suffix of its values
	own           float64 // the value of moldtape
	tool          string  // empty if no tool is compared
	other         float64 // the value of the tool
	lowerIsBetter bool

	limit float64 // is the goal for own/other, or for own if there is no tool; with 0, the row only informs
}

// reached reports whether the row meets its goal.
func (r row) reached() bool {
	value := r.own
	if r.tool != "" {
		value /= r.other
	}
	if r.lowerIsBetter {
		return value <= r.limit
	}
	return value >= r.limit
}

// String returns the row in Markdown.
func (r row) String() string {
	own := bench.Number(r.own) + r.unit
	if r.tool == "" {
		return fmt.Sprintf("| %s | %s | – | – |", r.figure, own)
	}
	ratio, verdict := bench.Number(r.own/r.other), "worse"
	if r.own < r.other/20 { // A small ratio is easier to read as a fraction.
		ratio = "1/" + bench.Number(r.other/r.own)
	}
	if ratio == "1" { // after rounding
		verdict = "equal"
	} else if r.lowerIsBetter == (r.own < r.other) {
		verdict = "better"
	}
	return fmt.Sprintf("| %s | %s | %s: %s%s | %s (%s) |", r.figure, own, r.tool, bench.Number(r.other), r.unit, ratio, verdict)
}

// A table collects the results.
type table struct {
	rows  []row
	notes []string // sentences below the table
}

// add keeps a row, and logs it with the verdict on its goal.
func (t *table) add(r row) {
	t.rows = append(t.rows, r)
	if r.limit == 0 {
		log.Print(r)
	} else {
		log.Printf("%v goal %g, reached: %t", r, r.limit, r.reached())
	}
}

func (t *table) notef(format string, args ...any) {
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

func (t *table) print(w io.Writer) {
	fmt.Fprintln(w, "| figure | moldtape | known tool | ratio |\n|---|---|---|---|")
	for _, r := range t.rows {
		fmt.Fprintln(w, r)
	}
	fmt.Fprintln(w)
	for _, note := range t.notes {
		fmt.Fprintln(w, "-", note)
	}
}

// beside compares a row with the figure of another tool.
func (r row) beside(tool string, other float64) row {
	r.tool = tool
	r.other = other
	return r
}

// withLimit gives a row a goal.
func (r row) withLimit(limit float64) row {
	r.limit = limit
	return r
}
