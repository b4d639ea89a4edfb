package cli

// newHoldCommand declares "moldtape hold". It shares its code with release, in holds.go.
func newHoldCommand(e *env) command {
	return (&holdCommand{env: e}).complete(command{
		use:     "hold RECORDING... --reason TEXT",
		writes:  true,
		short:   "Protect a recording or a day from prune and from the retention of a capture.",
		long:    "A date selects every recording that has a part of that day, also those that are added later.\nA session without @TAKE selects all takes that it has now.\nEach hold stands alone, so two cases can hold the same recording.",
		example: "moldtape hold itch/000007525B --reason 'case 2026-17'\nmoldtape hold itch/2026-12-23 --reason 'case 2026-18'",
	})
}
