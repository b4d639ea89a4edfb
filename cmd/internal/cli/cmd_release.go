package cli

// newReleaseCommand declares "moldtape release". It shares its code with hold, in holds.go.
func newReleaseCommand(e *env) command {
	return (&holdCommand{env: e, isRelease: true}).complete(command{
		use:    "release RECORDING... --reason TEXT",
		writes: true,
		short:  "End one hold of a recording or a day.",
		long: `Give the name on which the hold was placed: the release of a recording does not end the hold of its date.
Give the reason of the hold too. A text that no hold has had, such as 'case closed', ends the only hold of a name.`,
		example: "moldtape release itch/000007525B --reason 'case 2026-17'\nmoldtape release itch/2026-12-23 --reason 'wrong day'",
	})
}
