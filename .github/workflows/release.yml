# Builds and checks the programs and packages of a tag. It publishes nothing: the files are an artifact of the run.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # .ci/release compares the version with the tag.
          persist-credentials: false

      # The checks need root on Debian. They boot the packages and raise the host's net.core.rmem_max for that time,
      # so the container needs the host's network, which the key "container" of a job does not allow.
      - name: Run .ci/release
        run: >-
          docker run --rm --init --privileged --network host --volume "$PWD:/src" --workdir /src golang:1.27-bookworm
          sh -c 'git config --global --add safe.directory "*" && .ci/release'

      - uses: actions/upload-artifact@v7
        with:
          name: moldtape
          path: .release/dist
          include-hidden-files: true # The name of the folder begins with a dot.
          if-no-files-found: error
