# Runs all checks of a commit. The real capture files are not in the repository, so their tests are skipped.
name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new push to a pull request ends the run of the previous one.
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # .ci/run installs Debian's packages as root, and the tests create network namespaces.
    container:
      image: golang:1.27-bookworm
      options: --init --privileged
    env:
      MOLDTAPE_PYTHON: /opt/readers/bin/python
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - name: Let root use a checkout of another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"

      - uses: actions/setup-node@v6
        with:
          node-version-file: .ci/console/package.json

      # These are the versions of find_parquet_readers in .ci/common.sh.
      - name: Install the independent readers of Parquet
        run: |
          apt-get update -q
          apt-get install -qy --no-install-recommends python3-venv
          python3 -m venv /opt/readers
          /opt/readers/bin/pip install 'pandas==3.0.*' 'pyarrow==25.0.*' 'fastparquet==2025.12.*' 'duckdb==1.5.*'

      - run: .ci/run
