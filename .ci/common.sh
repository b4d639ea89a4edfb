# shellcheck shell=bash
# .ci/run and .ci/explore source this file from the root of the repository.

# The caller's environment must not change what is tested.
unset MOLDTAPE_LONG MOLDTAPE_SEED MOLDTAPE_CROWD MOLDTAPE_ARCHIVE NOTIFY_SOCKET "${!RAPID_@}"

# The tests build what a release builds. Leaving out the tables for debuggers only saves time.
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -gcflags=all=-dwarf=false"

# step prints how long the previous step took, and begins the next one.
step() {
  [ -z "${step_name:-}" ] || printf -- '-- %s: %d s\n' "$step_name" $((SECONDS - step_began))
  step_name=$*
  step_began=$SECONDS
  printf '\n== %s (at %d s)\n' "$*" "$SECONDS"
}

# Tests use tshark as an independent decoder, ip to create interfaces, and chromium for the web console.
# The auditor's check needs ssh-keygen and openssl, and faketime gives it timestamps of several days. jq reads the results of tests.
if ! hash tshark ip gcc chromium ssh-keygen openssl faketime jq 2>/dev/null; then
  if [ "$(id -u)" != 0 ] || ! hash apt-get 2>/dev/null; then
    echo "This script needs tshark, ip (iproute2), gcc, chromium, ssh-keygen, openssl, faketime and jq. Install them and run it again." >&2
    exit 1
  fi
  step "install tools"
  apt-get update -q >/dev/null
  DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends tshark iproute2 gcc libc6-dev chromium \
    openssh-client openssl faketime jq >/dev/null
fi

export MOLDTAPE_NEED_BROWSER=1 # The browser test fails where it would be skipped.

# Tests run without a network, so the modules must be there before.
go mod download

if [ -n "${MOLDTAPE_CORPUS:-}" ] || [ -d ../shared/corpus ]; then
  MOLDTAPE_CORPUS=$(realpath -e "${MOLDTAPE_CORPUS:-../shared/corpus}")
  export MOLDTAPE_CORPUS
else
  echo "MOLDTAPE_CORPUS is not set. The tests with real capture files are skipped." >&2
fi

# Multicast stays in a network namespace of its own if the system allows one.
namespace=()
if unshare -n true 2>/dev/null; then
  namespace=(unshare -n sh -c 'ip link set lo up && exec "$@"' sh)
fi

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
log=$scratch/log

# find_promtool exports MOLDTAPE_PROMTOOL. With it, a test also checks /metrics and
# the dashboard. Debian's package is only unpacked, because installing it starts
# a server. Debian 12 has promtool in the package prometheus.
find_promtool() {
  export MOLDTAPE_PROMTOOL
  MOLDTAPE_PROMTOOL=$(command -v promtool) && return
  if ! hash apt-get 2>/dev/null; then
    echo "This script needs promtool, a part of Prometheus. Install it and run the script again." >&2
    exit 1
  fi
  download() { (cd "$scratch" && { apt-get download -qq promtool || apt-get download -qq prometheus; }); }
  download 2>/dev/null || { apt-get update -q >/dev/null && download; }
  dpkg-deb --extract "$scratch"/prom*.deb "$scratch/prometheus"
  MOLDTAPE_PROMTOOL=$scratch/prometheus/usr/bin/promtool
}

# find_nginx exports MOLDTAPE_NGINX, the reverse proxy of a long test. This package is only unpacked too.
find_nginx() {
  export MOLDTAPE_NGINX
  MOLDTAPE_NGINX=$(PATH=$PATH:/usr/sbin command -v nginx) && return
  if ! hash apt-get 2>/dev/null; then
    echo "This script needs nginx. Install it and run the script again." >&2
    exit 1
  fi
  download() { (cd "$scratch" && apt-get download -qq nginx); }
  download 2>/dev/null || { apt-get update -q >/dev/null && download; }
  dpkg-deb --extract "$scratch"/nginx*.deb "$scratch/nginx"
  MOLDTAPE_NGINX=$scratch/nginx/usr/sbin/nginx
}

# find_node puts Node.js 26 or later on the PATH. With its npm, .ci/console/check gets the linters of the
# console's JavaScript. Debian's Node.js is too old.
find_node() {
  hash npm 2>/dev/null && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' && return
  if ! hash micromamba 2>/dev/null; then
    echo "This script needs Node.js 26 and npm. Install them and run the script again." >&2
    exit 1
  fi
  micromamba create -qy -p "$scratch/node" -c conda-forge nodejs=26 >/dev/null
  PATH=$scratch/node/bin:$PATH
}

# find_parquet_readers exports MOLDTAPE_PYTHON, a Python with the three readers of a long test. Debian lacks them.
find_parquet_readers() {
  export MOLDTAPE_PYTHON=${MOLDTAPE_PYTHON:-python3}
  "$MOLDTAPE_PYTHON" -c 'import duckdb, fastparquet, pyarrow.parquet' 2>/dev/null && return
  if ! hash micromamba 2>/dev/null; then
    echo "This script needs Python with pyarrow, fastparquet and duckdb. Install them and run the script again." >&2
    exit 1
  fi
  micromamba create -qy --no-pyc -p "$scratch/readers" -c conda-forge python=3.12 pandas=3.0 \
    pyarrow-core=25.0 libparquet=25.0 fastparquet=2025.12 python-duckdb=1.5 >/dev/null
  MOLDTAPE_PYTHON=$scratch/readers/bin/python
}

# build_s3_server exports MOLDTAPE_VERSITYGW, the S3 server of the long tests. They
# cannot download it in their network namespace. Without optimization, the first
# build takes a third less time. The standard library comes from the build cache.
build_s3_server() {
  export MOLDTAPE_VERSITYGW=$scratch/versitygw
  local quick='-N -l -dwarf=false'
  go build -modfile=.ci/s3.mod -gcflags="github.com/...=$quick" -gcflags="golang.org/...=$quick" -ldflags='-s -w' \
    -o "$MOLDTAPE_VERSITYGW" github.com/versity/versitygw/cmd/versitygw
}

# gotest runs go test without cached results and without vet, which has its own step. It leaves the events in $log, and
# prints one line for each package. After a failure, it prints the output of the tests that have not passed, and their names.
gotest() {
  "${namespace[@]}" go test -count=1 -vet=off -json "$@" | tee "$log" |
    jq -j --unbuffered 'select(.Action == "build-output" or (.Output // "" | test("^(ok  |FAIL)\t"))) | .Output' && return
  jq -js 'map(select(.Package)) | group_by([.Package, .Test])[] | select(all(.Action != "pass" and .Action != "skip"))[].Output // ""' "$log"
  step "failed"
  jq -r 'select(.Action == "fail") | "FAIL \(.Package) \(.Test // "")"' "$log"
  return 1
}

# printed prints all output of the last gotest.
printed() { jq -j '.Output // ""' "$log"; }

# skipped prints a member of the events of all tests and subtests that the last gotest has skipped.
skipped() { jq -r "select(.Action == \"skip\" and .Test) | .$1" "$log" | sort -u; }

# pattern_of turns names of tests, one a line, into a value for -run. Go matches each level of a name separately.
pattern_of() { sed -e 's/[][\\.+*?()|{}^$]/\\&/g' -e 's,/,$/^,g' -e 's/.*/^&$/' | paste -sd '|'; }

# with_race runs a command with Go's race detector, which needs cgo. The other flags only save time. They
# leave out Pebble's zstd library in C, the pointer checks inside the compression library, and a second at each exit.
with_race() {
  CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 GOFLAGS="$GOFLAGS -race -tags=pebblegozstd -gcflags=github.com/klauspost/...=-d=checkptr=0" "$@"
}

# In these packages, goroutines share state. The slow ones come first. In cmd/e2e, the race detector runs a whole node.
# shellcheck disable=SC2034
raced=(
  ./capture ./store ./store/bucket ./capture/importer ./retransmit ./moldcast/transport/mcast ./cmd/e2e
  ./capture/remote ./cmd/internal/{httpd,node,term}
  ./moldcast/{listener,publisher,receiver,receiver/venues,support/ordered,venue/book}
  ./replay ./replay/{books,books/live,conformance,export,inspect} ./retransmit/venue
  ./store/{cache,internal/background,internal/journal,internal/s3,internal/segment}
)
