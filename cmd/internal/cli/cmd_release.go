package cli

// newReleaseCommand declares "moldtape release". It shares its code with hold, in holds.go.
func newReleaseCommand(e *env) command {
	return (&holdCommand{env: e, isRelease: true}).complete(command{
		use:    "release RECORDING... --reason TEXT",
		writes: true,
		short:  "End the hold of a recording or a day.",
		long: `A date ends no hold of a recording that also has a part of another day, and none if the holds have different reasons.
Release those recordings by their names.`,
		example: "moldtape release itch/000007525B --reason 'case closed'\nmoldtape release itch/2026-12-23 --reason 'wrong day'",
	})
}
