# Looks for known vulnerabilities in the Go code that moldtape calls. This is no part of .ci/run,
# whose inputs are fixed: a new entry in the database can fail a commit that has passed before.
name: Vulnerabilities

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

jobs:
  govulncheck:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    env:
      CGO_ENABLED: "0" # as in a release
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      # The standard library is checked too, so this is the newest patch release, and not the minimum of go.mod.
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true

      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...
