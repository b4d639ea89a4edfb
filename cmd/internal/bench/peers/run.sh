#!/bin/sh
# Compares moldtape with known tools, and prints their versions and a Markdown table on stdout.
# Progress and the verdict on each goal go to stderr.
#
#   run.sh [--quick | --brief] [--only PART] [--messages N] [--capture-file /PATH]...
#
# The parts are size, capture, answer, replay, plant, listen, day, open, snapshot and nightly. The part large runs only if selected.
# --messages sets the length of the day of day and large. Each message needs 70 bytes in $TMPDIR.
# --capture-file makes the part capture also send the busiest stream of a real file, repeated with new numbers.
#
# A full run takes about an hour, and --quick half of that. --brief only
# shows that the parts work. The script needs the idle cores 0 and 1, Go, 5 GB in $TMPDIR,
# 8 GB of memory, and root or user namespaces. All traffic stays in a network namespace of its own.
# If MOLDTAPE_CORPUS is set, the files */nasdaq*.pcap and */*.itch below it are measured, too.
# If MOLDTAPE_BIN is set, that program runs instead of a new build.
set -eu
peers="dumpcap tcpreplay zstd xz"
for tool in ip taskset unshare tcpdump $peers; do
	command -v $tool >/dev/null && continue
	echo "$tool is missing: apt-get install iproute2 util-linux wireshark-common tcpdump tcpreplay zstd xz-utils" >&2
	exit 1
done
export MOLDTAPE_CORPUS="${MOLDTAPE_CORPUS:+$(realpath "$MOLDTAPE_CORPUS")}"
namespace="unshare -n"
[ "$(id -u)" = 0 ] || namespace="unshare -Urn"

tmp=$(realpath "$(mktemp -d)")
trap 'rm -rf "$tmp"' EXIT
trap 'exit 130' INT TERM
[ -z "${MOLDTAPE_BIN:-}" ] || cp "$MOLDTAPE_BIN" "$tmp/moldtape"
cd "$(dirname "$0")"
[ -e "$tmp/moldtape" ] || (cd ../../../.. && CGO_ENABLED=0 go build -o "$tmp/moldtape" ./cmd/moldtape)
case "$*" in
*--only*answer*) needs_nats=yes ;;
*--only*) needs_nats= ;;
*) needs_nats=yes ;;
esac
[ -z "$needs_nats" ] || go build -o "$tmp/nats-server" github.com/nats-io/nats-server/v2

for tool in "$tmp/moldtape" tcpdump $peers ${needs_nats:+"$tmp/nats-server"}; do
	"$tool" --version 2>&1 | sed -n '1s/^/- /p'
done
echo

# IPv6 is turned off, because it would send packets of its own.
cat >"$tmp/setup" <<'END'
echo 1 2>/dev/null >/proc/sys/net/ipv6/conf/default/disable_ipv6 || true
ip link add tx0 type veth peer name rx0
ip address add 10.77.0.1/24 dev rx0
for link in lo tx0 rx0; do ip link set $link up; done
cd "$(dirname "$0")"
exec "$@"
END
PATH=$tmp:$PATH go run -exec "$namespace sh -e '$tmp/setup'" . "$@"
