#!/bin/sh
# Checks the evidence in the current folder. README.txt explains the arguments and the result.
# It needs OpenSSH 8.1, OpenSSL 1.1.1, grep and GNU coreutils, or later versions.
set -eu
export LC_ALL=C TZ=UTC
say() { printf '%s\n' "$*"; }
fail() { say "FAILED: $*"; exit 1; }
usage() { say "$1; usage: sh check.sh PUBLIC-KEYS TSA-ROOT FIRST-DAY[..LAST-DAY] [RECORDING...]" >&2; exit 2; }

[ $# -ge 3 ] || usage "an argument is missing"
keys=$1 root=$2 days=$3
shift 3
for tool in ssh-keygen openssl sha256sum; do command -v $tool >/dev/null || usage "$tool is not installed"; done
[ "$root" = none ] || [ -r "$root" ] || usage "$root cannot be read"
case $days in ????-??-?? | ????-??-??..????-??-??) ;; *) usage "$days is no date such as 2026-12-23" ;; esac
covered=$(date -d "${days%..*}" +%s) || usage "$days is no date" # The stamps reach up to this time.
max_gap=$((26 * 3600))
end=$(date +%s)            # No day before this time may lack a stamp.
due=$((end - max_gap))     # The newest stamp must be at least this new.
if [ "$days" != "${days#*..}" ]; then
  due=$(date -d "${days#*..}" +%s) || usage "$days is no date"
  end=$((due + 24 * 3600))
fi
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
grep -o 'ssh-ed25519 [A-Za-z0-9+/=]*' "$keys" >"$tmp/keys" || usage "$keys has no public Ed25519 key"
while read -r key; do say "moldtape $key"; done <"$tmp/keys" >"$tmp/signers"

# has_hash STATEMENT FILE succeeds if the statement has the hash of the file.
has_hash() { line=$(sha256sum "$2") && grep -qxF "$line" "$1"; }

# check_stamp STATEMENT sets stamp to its time. Only the token is printed, because the rest
# of the file is not signed. With -attime, the certificate may have expired since then.
check_stamp() {
  text=$(openssl ts -reply -in "$1.tsr" -token_out -text 2>/dev/null | grep -m1 '^Time stamp: ') || fail "$1 has no timestamp"
  stamp=$(date -d "${text#Time stamp: }" +%s)
  openssl ts -verify -data "$1" -in "$1.tsr" -CAfile "$root" -attime "$stamp" >/dev/null 2>&1 ||
    fail "the timestamp of $1 is for another file, or from another authority"
  if [ "$covered" -lt "$end" ] && [ $((stamp - covered)) -gt $max_gap ]; then
    fail "nothing was stamped between $(date -d "@$covered" +%FT%TZ) and $(date -d "@$stamp" +%FT%TZ), so $1 may have been written anew"
  fi
  [ "$stamp" -le "$covered" ] || covered=$stamp
  stamped="stamped $(date -d "@$stamp" +%FT%TZ)"
}

# Step 1: the statements are signed and stamped, and they form one chain.
previous='' stamped='not stamped'
for s in [0-9][0-9][0-9][0-9][0-9][0-9].txt; do
  [ -f "$s" ] || fail "the current folder has no statement"
  ssh-keygen -Y verify -f "$tmp/signers" -I moldtape -n moldtape -s "$s.sig" <"$s" >/dev/null 2>&1 ||
    fail "$s was changed, or it is not signed with your key"
  [ "$(tr -d '\n -~' <"$s" | wc -c)" = 0 ] || fail "$s has characters that could hide a line"
  if [ -n "$previous" ]; then
    has_hash "$s" "$previous" || fail "$s does not follow $previous"
  elif grep -q '  [0-9]*\.txt$' "$s"; then
    fail "the statement before $s is missing"
  fi
  has_hash "$s" "${s%.txt}.audit" || fail "${s%.txt}.audit was changed"
  [ "$root" = none ] || check_stamp "$s"
  [ -n "$previous" ] || say "first statement: $s, $stamped"
  ! grep -q '^# rewritten ' "$s" || say "WARNING: $s records that the audit log was changed"
  say "# statement $s, $stamped" | cat - "$s" >>"$tmp/all"
  previous=$s
done
say "last statement: $s, $stamped, SHA-256 $(sha256sum <"$s" | cut -c1-64)"
head -n1 "$s" | cut -c3-
[ "$root" = none ] || [ "$stamp" -ge "$due" ] || fail "the statements after $s are missing"
for file in [0-9]*.txt.tsr [0-9]*.txt.sig [0-9]*.audit; do
  [ ! -f "$file" ] || [ -f "${file%%.*}.txt" ] || fail "the statement of $file is missing"
done

# read_history RECORDING prints what the statements say about it. It sets the last verdict and
# its range, and lists the files that may be absent.
read_history() {
  verdict=''
  grep '^# ' "$tmp/all" | grep -F -e '# statement ' -e " $1 " >"$tmp/history"
  while read -r _ kind name range text; do
    [ "$kind" != statement ] || heading="  $name $range $text"
    [ "$name" = "$1" ] || continue
    [ -z "$heading" ] || say "$heading"
    heading=''
    say "    $kind $range${text:+ $text}"
    files=$1/${range%..*}-${range#*..}
    case $kind in
    verdict) verdict=${text%%,*} whole=$range && : >"$tmp/excused" ;;
    pruned) [ "$verdict" = complete ] || printf '%s\n' "$files.bin" "$files.times" >>"$tmp/excused" ;;
    replaced) say "$files.times" >>"$tmp/excused" ;;
    esac
  done <"$tmp/history"
  [ -n "$verdict" ] || fail "no statement has $1"
}

# check_ranges RECORDING SUFFIX requires one hash for each listed message, and for a complete
# recording a hash for each message.
check_ranges() {
  cut -d/ -f3 "$tmp/listed" | grep "\.$2\$" | sort -n | tr '.-' '  ' >"$tmp/ranges"
  last=0 has_gap=''
  while read -r from to _; do
    [ "$from" -gt "$last" ] || fail "$1 has a second hash for message $from"
    [ "$from" = $((last + 1)) ] || has_gap=yes
    last=$to
  done <"$tmp/ranges"
  listed=1..$last
  [ "$last" != 0 ] || listed=none
  [ "$verdict" != complete ] || [ "$listed$has_gap" = "$whole" ] || fail "$1 is called complete, but not all of it is listed"
}

# check_files RECORDING compares its files with their hashes.
check_files() {
  cut -c67- "$tmp/listed" | sort >"$tmp/names"
  for file in "$1"/* "$1"/.[!.]*; do [ ! -e "$file" ] || say "$file"; done | sort >"$tmp/present"
  extra=$(comm -13 "$tmp/names" "$tmp/present" | head -n1)
  [ -z "$extra" ] || fail "no statement lists $extra"
  comm -23 "$tmp/names" "$tmp/present" >"$tmp/absent"
  lost=$(sort "$tmp/excused" | comm -23 "$tmp/absent" - | head -n1)
  [ -z "$lost" ] || fail "$lost is missing, and it was not pruned"
  if grep -F -f "$tmp/present" "$tmp/listed" >"$tmp/sums"; then
    sha256sum --strict --quiet -c "$tmp/sums" || fail "a file of $1 was changed"
  fi
  absent=$(wc -l <"$tmp/absent")
  say "  $verdict; files that match their hashes: $(wc -l <"$tmp/present"); pruned or replaced, and so not checked: $absent"
  say "$verdict" >>"$tmp/verdicts"
  unchecked=$((unchecked + absent))
}

# Step 2: each recording has the files that the statements list.
grep '^# verdict ' "$tmp/all" | cut -d' ' -f3 | sort -u >"$tmp/stated"
if [ $# -gt 0 ]; then
  for name; do case $name in *@*) say "$name" ;; *) say "$name@1" ;; esac; done | sort -u >"$tmp/wanted"
else
  cp "$tmp/stated" "$tmp/wanted"
fi
[ -s "$tmp/wanted" ] || fail "the statements have no recording"
unchecked=0
while read -r recording <&3; do
  say "$recording:"
  read_history "$recording"
  grep -E '^[0-9a-f]{64}  ' "$tmp/all" | grep -F "  $recording/" >"$tmp/listed" || true
  check_ranges "$recording" bin
  check_ranges "$recording" times
  check_files "$recording"
done 3<"$tmp/wanted"

# Step 3: the result says what was not checked.
comm -23 "$tmp/stated" "$tmp/wanted" >"$tmp/others"
[ ! -s "$tmp/others" ] || say "other recordings, not checked: $(wc -l <"$tmp/others"); to list them: grep -h '^# verdict' *.txt"
cut -d@ -f1 "$tmp/wanted" | while read -r session; do say "$session@"; done | grep -F -f - "$tmp/others" |
  while read -r name; do say "WARNING: the session has another take, which is not checked: $name"; done
verdicts=$(sort "$tmp/verdicts" | uniq -c | tr -s ' ' | paste -sd,)
limits=''
[ "$unchecked" = 0 ] || limits="; files that are absent with a signed reason: $unchecked"
[ "$root" != none ] || limits="$limits; NO TIMESTAMP was checked, so whoever has the key can have written all this today"
say "OK: the files are those that were signed. Verdicts:$verdicts$limits"
