package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/moldtape/moldtape/cmd/internal/manualtest"
)

func TestReferenceListsEveryCommand(t *testing.T) {
	var text string
	for _, c := range commandsOf(Commands()) {
		text += fmt.Sprintf("### %s\n\n`%s`: %s\n\n", strings.TrimPrefix(c.CommandPath(), "moldtape "), usageLine(c), c.Short)
		var keys []string
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			name, help := DescribeFlag(f)
			if setsKeyOfItsName(f) {
				keys = append(keys, "`--"+f.Name+"`")
			} else {
				text += fmt.Sprintf("- `%s`: %s\n", name, help)
			}
		})
		if len(keys) > 0 {
			text += "- [Keys](#keys) as flags: " + strings.Join(keys, ", ") + "\n"
		}
		text = strings.TrimSpace(text) + "\n\n"
	}
	manualtest.Check(t, "commands", text)
}

func setsKeyOfItsName(f *pflag.Flag) bool {
	value := f.Value
	if single, ok := value.(*singleValue); ok {
		value = single.Value
	}
	key, ok := value.(keyFlag)
	return ok && key.Name == strings.ReplaceAll(f.Name, "-", "_")
}

func TestReferenceListsEveryKey(t *testing.T) {
	var sections []string
	lists := map[string]string{}
	for _, k := range listKeys() {
		sections = append(sections, k.Section)
		lists[k.Section] += strings.TrimSuffix(fmt.Sprintf("- `%s: %s`: %s (default: %s)", k.Key, k.Type, k.Help, k.Default), " (default: )") + "\n"
	}
	var text string
	for _, section := range slices.Compact(sections) {
		text += "### " + section + " keys\n\n" + lists[section] + "\n"
	}
	manualtest.Check(t, "keys", text)
}
