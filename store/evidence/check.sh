#!/bin/sh
# Checks the evidence in the current folder. README.txt explains the arguments and the result.
# It needs OpenSSH 8.1, OpenSSL 1.1.1, grep and GNU coreutils, or later versions.
set -eu
export LC_ALL=C
say() { printf '%s\n' "$*"; }
show() { printf %s "$*" | tr -c ' -~' '[?*]'; echo; } # A name or a reason must not control the terminal.
fail() { show "FAILED: $*"; leave 1; }
unable() { show "NOT CHECKED: $*; this says nothing about the evidence"; leave 2; }
usage() { say "$1; usage: sh check.sh PUBLIC-KEYS TSA-ROOT FIRST-DAY[..LAST-DAY] [RECORDING|DATE]..." >&2; leave 2; }
utc() { date -u -d "@$1" +%FT%TZ; }

# Only fail may end with exit code 1. A tool that breaks down must not look like changed evidence.
tmp=''
leave() { trap - EXIT; [ -z "$tmp" ] || rm -rf "$tmp" || true; exit "$1"; }
trap 'unable "a command of this script has stopped with an error"' EXIT

[ $# -ge 3 ] || usage "an argument is missing"
keys=$1 root=$2 days=$3
shift 3
for tool in tr ssh-keygen sha256sum grep cat comm cp cut date head mktemp paste rm sort tail uniq wc; do
  command -v $tool >/dev/null || { say "NOT CHECKED: $tool is not installed; this says nothing about the evidence"; leave 2; }
done
tmp=$(mktemp -d)

# Step 0: each tool gives the right answer for a known input.
say test >"$tmp/test"
say "f2ca1bb6c7e907d06dafe4687e579fce76b37e4e93b7605022da52e6ccc26fd2  $tmp/test" | sha256sum --strict --quiet -c >/dev/null 2>&1 ||
  unable "sha256sum is not that of GNU coreutils"
[ "$(date -u -d 'Jan  2 00:00:00.5 1970 GMT' +%s 2>/dev/null)" = 86400 ] || unable "date is not that of GNU coreutils"
[ "$(grep -vxF -f /dev/null "$tmp/test" 2>/dev/null)" = test ] || unable "grep is not GNU grep"
say 'test ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBxV9kHd0tn04kZYi6K3F4E/ZJWHqZTgKQ0o1/95iMY2' >"$tmp/test.key"
cat >"$tmp/test.sig" <<END
-----BEGIN SSH SIGNATURE-----
U1NIU0lHAAAAAQAAADMAAAALc3NoLWVkMjU1MTkAAAAgHFX2Qd3S2fTiRliLorcXgT9klY
eplOApDSjX/3mIxjYAAAAIbW9sZHRhcGUAAAAAAAAABnNoYTUxMgAAAFMAAAALc3NoLWVk
MjU1MTkAAABArm2E0KirevvOSu7pCV2++uOpcIkgZGuZLoQ5L8DFcvB/bmI1omuJVxd/Ve
LAa7Ar8yfVnki4WEyGYHcCfiqyCQ==
-----END SSH SIGNATURE-----
END
ssh-keygen -Y verify -f "$tmp/test.key" -I test -n moldtape -s "$tmp/test.sig" <"$tmp/test" >/dev/null 2>&1 ||
  unable "ssh-keygen cannot check an Ed25519 signature; install OpenSSH 8.1 or later"
if [ "$root" != none ]; then
  command -v openssl >/dev/null || unable "openssl is not installed"
  openssl version 2>/dev/null | grep -qE '^OpenSSL (1\.1\.1|[3-9]\.|[1-9][0-9]\.)' ||
    unable "openssl is too old, or it is another program such as LibreSSL; install OpenSSL 1.1.1 or later"
  openssl ts -query -sha256 -data "$tmp/test" >/dev/null 2>&1 || unable "the command ts of openssl does not work"
  openssl x509 -noout -in "$root" 2>/dev/null && grep -q 'BEGIN .*CERTIFICATE' "$root" || usage "$root cannot be read as a certificate in PEM"
fi
zone=${TZ:-UTC} zone=${zone#:}
case $zone in
UTC | [A-Za-z]*[0-9]*) ;; # The second is a rule of POSIX, such as EST5EDT.
*) [ -f "${TZDIR:-/usr/share/zoneinfo}/$zone" ] || [ -f "/$zone" ] || usage "this system has no time zone TZ=$zone" ;;
esac
case $days in ????-??-?? | ????-??-??..????-??-??) ;; *) usage "$days is no date such as 2026-12-23" ;; esac
start=$(date -u -d "${days%..*}" +%s) || usage "$days is no date"
max_gap=$((26 * 3600))
end=$(date +%s)        # No gap between two stamps may begin before this time.
due=$((end - max_gap)) # The newest stamp must be at least this new.
if [ "$days" != "${days#*..}" ]; then
  due=$(date -u -d "${days#*..}" +%s) || usage "$days is no date"
  end=$((due + 24 * 3600))
fi
grep -o 'ssh-ed25519 [A-Za-z0-9+/=]*' "$keys" >"$tmp/keys" || usage "$keys has no public Ed25519 key"
while read -r key; do say "moldtape $key"; done <"$tmp/keys" >"$tmp/signers"

# has_hash STATEMENT FILE succeeds if the statement has the hash of the file, and no other one.
has_hash() { line=$(sha256sum "$2") && [ "$(grep "  $2\$" "$1")" = "$line" ]; }

# check_stamp STATEMENT sets stamp to its time. Only the token is printed, because the rest
# of the file is not signed. With -attime, the certificate may have expired since then.
check_stamp() {
  text=$(openssl ts -reply -in "$1.tsr" -token_out -text 2>/dev/null | grep -m1 '^Time stamp: ') || fail "$1 has no timestamp"
  stamp=$(date -u -d "${text#Time stamp: }" +%s) || fail "the timestamp of $1 has no time"
  # OpenSSL 1.1.1 ignores the intermediate certificates in a token. The root keeps their list from being empty.
  openssl ts -reply -in "$1.tsr" -token_out 2>/dev/null | openssl pkcs7 -inform DER -print_certs 2>/dev/null | cat - "$root" >"$tmp/chain"
  openssl ts -verify -data "$1" -in "$1.tsr" -CAfile "$root" -untrusted "$tmp/chain" -attime "$stamp" >/dev/null 2>&1 ||
    fail "the timestamp of $1 is for another file, or from another authority"
  if [ $((stamp - covered)) -gt $max_gap ]; then
    gap="nothing was stamped between $(utc "$covered") and $(utc "$stamp")"
    [ -n "$previous" ] || fail "$gap, so the statements may have been written anew, or your first day is wrong"
    [ "$covered" -ge "$end" ] || fail "$gap, so $1 may have been written anew; if an outage explains that," \
      "name a last day before $(utc "$covered" | cut -c1-10), or the first day $(utc "$stamp" | cut -c1-10)"
  fi
  [ "$stamp" -le "$covered" ] || covered=$stamp
  stamped="stamped $(utc "$stamp")"
  [ "$stamp" -ge "$start" ] || stamped="$stamped, before your first day"
  [ -z "$gap" ] || stamped="$stamped, after a gap"
}

# add_limit TEXT adds to the last line what OK does not mean.
limits=''
add_limit() { case $limits in *"$1"*) ;; *) limits="$limits; $1" ;; esac; }

# known_lines STATEMENT leaves out the kinds of lines that a later version has added.
facts='stored|hole|unchecked|doubt|fault|unlisted|pruned|replaced|vanished'
known_lines() {
  grep -E '^# [a-z][a-z0-9_-]*( |$)' "$1" |
    grep -vE "^# (moldtape|signed|rewritten|statement|verdict|hours|corrected|$facts)( |\$)" >"$tmp/unknown" &&
    add_limit "lines of an unknown kind were NOT READ"
  grep -vxF -f "$tmp/unknown" "$1" || true
}

# The other lines must have these forms. Another one could pass for the output of this script.
seqs='[^ /]+/[^ /]+@[0-9]+ (none|[1-9][0-9]*\.\.[1-9][0-9]*)'
cat >"$tmp/forms" <<END
^[0-9a-f]{64}  [^ ]+$
^# (moldtape statement [0-9]+, .*|signed [^ ]+|audit\.log from byte .*|rewritten audit\.log: .*)$
^# verdict $seqs (complete|intact|unverified|incomplete)(, .*)?$
^# hours [0-9-]{10} [^ /]+ (complete|intact|unverified|incomplete), [0-9TZ:-]+ to [0-9TZ:-]+(, $seqs)*$
^# corrected [0-9-]{10} [^ /]+ .+$
^# ($facts) $seqs( .*)?$
END

# Step 1: the statements are signed and stamped, and they form one chain.
previous='' stamped='not stamped' covered=$start gap=''
for s in [0-9][0-9][0-9][0-9][0-9][0-9].txt; do
  [ -f "$s" ] || fail "the current folder has no statement"
  ssh-keygen -Y verify -f "$tmp/signers" -I moldtape -n moldtape -s "$s.sig" <"$s" >/dev/null 2>&1 ||
    fail "$s was changed, or it is not signed with your key"
  [ "$(tr -d '\n -~' <"$s" | wc -c)" = 0 ] || fail "$s has characters that could hide a line"
  known_lines "$s" >"$tmp/known"
  ! grep -qvE -f "$tmp/forms" "$tmp/known" || fail "$s has a line that this script does not know"
  if [ -n "$previous" ]; then
    has_hash "$s" "$previous" || fail "$s does not follow $previous"
  elif grep -q '  [0-9]*\.txt$' "$s"; then
    fail "the statement before $s is missing"
  fi
  has_hash "$s" "${s%.txt}.audit" || fail "${s%.txt}.audit was changed"
  [ "$root" = none ] || check_stamp "$s"
  [ -n "$previous" ] || show "first statement: $s, $stamped"
  ! grep -q '^# rewritten ' "$s" || show "WARNING: $s records that the audit log was changed"
  say "# statement $s, $stamped" | cat - "$tmp/known" | grep -vE '^# (hours|corrected) ' >>"$tmp/all"
  grep '^# corrected ' "$tmp/known" | while read -r _ _ day _ text; do show "$s records a CORRECTION of the hours of $day: $text"; done
  grep '^# hours ' "$tmp/known" | while read -r _ _ line; do say "$s $line ($stamped)"; done >>"$tmp/hours"
  previous=$s
done
show "last statement: $s, $stamped, SHA-256 $(sha256sum <"$s" | cut -c1-64)"
head -n1 "$s" | cut -c3-
[ "$root" = none ] || [ "$stamp" -ge "$due" ] ||
  fail "the statements after $s are missing; if the folder is that old, name its last day: ${days%..*}..$(utc "$stamp" | cut -c1-10)"
for file in [0-9]*.txt.tsr [0-9]*.txt.sig [0-9]*.audit; do
  [ ! -f "$file" ] || [ -f "${file%%.*}.txt" ] || fail "the statement of $file is missing"
done

sort -r "$tmp/hours" | sort -s -u -k2,3 >"$tmp/newest-hours"

# parts_of_hours reads lines about hours. It prints each recording that has messages in them, with their range.
parts_of_hours() { grep -oE '[^ ]+@[0-9]+ [0-9]+\.\.[0-9]+' || true; }

# note_delay ARRIVAL STAMP says if a message was stamped late. Both are seconds since 1970.
note_delay() {
  [ "$root" = none ] || [ "$1" -ge $(($2 - 2 * max_gap)) ] 2>/dev/null ||
    add_limit "some messages were stamped only days after their arrival"
}

# rely_on STAMP keeps the newest stamp on which the result depends.
newest=0
rely_on() { if [ "$1" -gt "$newest" ]; then newest=$1; fi; }

# seconds_of TEXT prints the time with which a text begins, or 0.
seconds_of() { date -d "${1%%,*}" +%s 2>/dev/null || say 0; }

# widen RANGE keeps the lowest and the highest message, so that no later statement can take one back.
widen() {
  from=${1%..*} to=${1#*..}
  [ ${#to} -le 18 ] || is_huge=yes # The shell cannot compute with it.
  if [ "$1" = none ] || [ -n "$is_huge" ]; then return 0; fi
  [ "$from" -le "$to" ] || fail "$1 is no range"
  if [ "$highest" = 0 ] || [ "$from" -lt "$lowest" ]; then lowest=$from; fi
  if [ "$to" -gt "$highest" ]; then highest=$to; fi
}

# read_history RECORDING prints what the statements say about it. It sets the last verdict and
# its range. It lists the files that are stored, their stamps, and the files that may be absent.
read_history() {
  verdict='' was_complete='' is_huge='' lowest=1 highest=0
  : >"$tmp/stored"
  : >"$tmp/stamps"
  grep '^# ' "$tmp/all" | grep -F -e '# statement ' -e " $1 " >"$tmp/history"
  while read -r _ kind name range text; do
    [ "$kind" != statement ] || heading="  $name $range $text" is_printed='' lists_messages=''
    [ "$name" = "$1" ] || continue
    [ -n "$is_printed" ] || show "$heading"
    [ -n "$is_printed" ] || listed_at=$(seconds_of "${heading#*stamped }")
    is_printed=yes
    case $heading in
    *'after a gap') fail "$1 has a statement that may have been written anew, after your last day and a gap in the stamps" ;;
    *'before your first day') add_limit "some statements are older than your first day, so they prove only their own timestamp" ;;
    esac
    show "    $kind $range${text:+ $text}"
    files=$1/${range%..*}-${range#*..}
    case $kind in
    stored)
      printf '%s\n' "$files.bin" "$files.times" >>"$tmp/stored"
      say "${range%..*} ${range#*..} $listed_at" >>"$tmp/stamps"
      widen "$range"
      lists_messages=yes
      [ -z "$was_complete" ] || add_limit "messages were ADDED to a complete recording"
      ;;
    verdict)
      [ "$verdict" = "${text%%,*}" ] || rely_on "$listed_at"
      verdict=${text%%,*} whole=$range last_time=${text#*Z to }
      : >"$tmp/excused"
      widen "$range"
      [ "$verdict" != complete ] || was_complete=yes
      case $text in *', sent by the stranger '*) whose=' (stranger)' ;; *', mixes or repeats '*) whose=' (redundant)' ;; *) whose='' ;; esac
      [ -z "$lists_messages" ] || note_delay "$(seconds_of "${text#*Z to }")" "$listed_at"
      ;;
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

# name_of FOLDER prints the recording in a folder. The folder has %XX for what Windows refuses in a name.
name_of() {
  rest=$1
  while case $rest in *%*) ;; *) false ;; esac do
    printf %s "${rest%%\%*}"
    rest=${rest#*%}
    case $rest in
    25* | 2F* | 40* | 20* | 7F*) printf %% ;; # The name of a session has these too.
    [2-7][0-9A-F]*) printf %b "\\0$(printf %o "0x${rest%"${rest#??}"}")" && rest=${rest#??} ;;
    *) printf %% ;;
    esac
  done
  say "$rest"
}

# check_files RECORDING compares its files with their hashes. It sets folder.
check_files() {
  folder=$(grep -F -e "/$1/ " "$tmp/folders" | cut -d' ' -f2-)
  folder=${folder:-$tmp/no-folder}
  cut -c67- "$tmp/listed" | sort >"$tmp/names"
  [ -z "$(sort "$tmp/stored" | comm -3 - "$tmp/names")" ] || fail "the hashes of $1 are not those of its stored ranges"
  for file in "$folder"/* "$folder"/.[!.]* "$folder"/..?*; do [ ! -e "$file" ] || say "$1/${file##*/}"; done | sort >"$tmp/present"
  extra=$(comm -13 "$tmp/names" "$tmp/present" | head -n1)
  [ -z "$extra" ] || fail "no statement lists $extra"
  comm -23 "$tmp/names" "$tmp/present" >"$tmp/absent"
  lost=$(sort "$tmp/excused" | comm -23 "$tmp/absent" - | head -n1)
  [ -z "$lost" ] || fail "$lost is missing, and it was not pruned"
  if grep -F -f "$tmp/present" "$tmp/listed" >"$tmp/sums"; then
    cut -c"1-66,$((68 + ${#1}))-" "$tmp/sums" | (cd "./$folder" && sha256sum --strict --quiet -c) || fail "a file of $1 was changed"
  fi
  pruned=$(grep -c '\.bin$' "$tmp/absent" || true)
  [ "$pruned" = 0 ] || add_limit "PRUNED messages were not checked"
  [ "$(wc -l <"$tmp/absent")" = $((2 * pruned)) ] || add_limit "a repair has REPLACED TIMES after their stamp, so these are not proved"
}

# has_range RANGE succeeds if the files of the current recording have all those messages.
has_range() {
  next=${1%..*}
  while read -r from to; do
    if [ "$from" -le "$next" ] && [ "$next" -le "$to" ]; then next=$((to + 1)); fi
  done <"$tmp/here"
  [ "$next" -gt "${1#*..}" ]
}

# has_date DATE succeeds if those files lack only the newest messages, and end after that date.
# It excuses no hole, because the times of repaired messages around one may be of a later day.
has_date() {
  last_file=$(tail -n1 "$tmp/here" | tr ' ' -)
  [ "$verdict" = intact ] && has_range "$lowest..${last_file#*-}" &&
    [ "$(tail -n1 <"$folder/$last_file.times")" -ge "$(date -d "$1 tomorrow" +%s%N)" ]
}

# has_periods RECORDING succeeds if it lacks no message of its periods, and sets their dates. These are the dates that
# you have named, or else those whose trading hours have its messages, or else that of its last message.
has_periods() {
  named_dates=$(grep -F " $1 " "$tmp/selected" | cut -d' ' -f1 | sort -u | paste -sd' ')
  [ -n "$named_dates" ] || [ "$verdict" = intact ] || return 1 # A hole may lie in hours that have no verdict yet.
  dates=${named_dates:-$(grep -F " $1 " "$tmp/newest-hours" | cut -d' ' -f2 | paste -sd' ')}
  dates=${dates:-$(date -d "@$(seconds_of "$last_time")" +%F)}
  for day in $dates; do
    if line=$(grep -F " $day ${1%%/*} " "$tmp/newest-hours"); then
      case $line in *' complete, '*) ;; *) return 1 ;; esac
      say "$line" | parts_of_hours >"$tmp/parts"
      while read -r name range; do [ "$name" != "$1" ] || has_range "$range" || return 1; done <"$tmp/parts"
    else
      [ -n "$named_dates" ] && has_date "$day" || return 1
    fi
  done
}

# count_messages RECORDING says how much of it was checked, and since when. It trusts only
# the files and the stamps, because the operator writes the verdict.
count_messages() {
  checked=0 named=$((highest - lowest + 1))
  while read -r from to listed_at; do
    [ -e "$folder/$from-$to.bin" ] || continue
    say "$from $to"
    checked=$((checked + to - from + 1))
    rely_on "$listed_at"
    [ -e "$folder/$from-$to.times" ] || continue
    note_delay "$(cut -c1-10 <"$folder/$from-$to.times" | uniq | sort -n | head -n1)" "$listed_at"
  done <"$tmp/stamps" >"$tmp/here"
  sort -n -o "$tmp/here" "$tmp/here"
  say "  $verdict; $checked of $named messages are here and match their hashes"
  [ $checked != $named ] || return 0
  if [ "$whose" = ' (redundant)' ] && [ "$(cut -d/ -f1 "$tmp/wanted" | grep -cxF -e "${1%%/*}")" -gt 1 ]; then
    say "  other recordings replace it"
  elif has_periods "$1" 2>/dev/null; then # A file of times may be absent. A comparison then fails.
    say "  the others lie outside the period of $dates"
    [ -n "$named_dates" ] || add_limit "of some recordings, only the past trading hours are whole"
  else
    add_limit "some messages are NOT IN THIS FOLDER"
  fi
}

# select_day DATE selects the recordings that have a part of that day, in your time zone.
select_day() {
  from=$(date -d "$1" +%s) || usage "$1 is no date"
  to=$(date -d "$1 tomorrow" +%s)
  [ "$root" = none ] || [ "$stamp" -ge "$to" ] || add_limit "the last stamp is older than the end of $1"
  say " $1 " >>"$tmp/dates"
  from=$(utc "$from") to=$(utc "$to")
  # shellcheck disable=SC3012 # dash, bash and BusyBox compare texts in this way.
  grep '^# verdict .*Z to ' "$tmp/all" | while read -r _ _ name _ _ first _ last _; do
    if [ "$first" \< "$to" ] && ! [ "$last" \< "$from" ]; then say "$name"; fi
  done >"$tmp/day"
  # In another time zone, the trading hours of that date may lie on another day.
  # One that has only heartbeats is in no other line of a statement.
  grep -F " $1 " "$tmp/newest-hours" | tr ' ' '\n' | grep -xF -f "$tmp/stated" >>"$tmp/day" || true
  grep -F " $1 " "$tmp/newest-hours" | parts_of_hours | cut -d' ' -f1 >>"$tmp/day"
  [ -s "$tmp/day" ] || fail "no statement has a recording of $1"
  cat "$tmp/day" >>"$tmp/named"
  while read -r name; do say "$1 $name "; done <"$tmp/day" >>"$tmp/selected"
  # A recording whose first verdict has a loss and no times may belong to any day.
  grep '^# verdict ' "$tmp/all" | sort -s -u -k3,3 | grep -v 'Z to ' >"$tmp/undated" || true
  grep -E "^# verdict $seqs (incomplete|unverified)" "$tmp/undated" | cut -d' ' -f3 >>"$tmp/named"
}

# Step 2: each recording has the files that the statements list.
grep '^# verdict ' "$tmp/all" | cut -d' ' -f3 | sort -u >"$tmp/stated"
[ $# -gt 0 ] || cp "$tmp/stated" "$tmp/named"
: >"$tmp/selected"
for argument; do
  case $argument in
  */*@*) say "$argument" >>"$tmp/named" ;;
  */*) say "$argument@1" >>"$tmp/named" ;;
  ????-??-??) select_day "$argument" ;;
  *) usage "$argument is neither CHANNEL/SESSION nor a date" ;;
  esac
done
for channel in * .[!.]* ..?*; do # No recording here stays unchecked. A name may begin with a dot.
  for folder in "$channel"/* "$channel"/.*@*; do
    [ -e "$folder" ] || continue
    case $folder in *[!!-~]*) fail "no statement has $folder" ;; esac
    name=$(name_of "$folder")
    say "$name" >>"$tmp/named"
    say "/$name/ $folder"
  done
done >"$tmp/found"
sort -u "$tmp/found" >"$tmp/folders"
twice=$(cut -d' ' -f1 "$tmp/folders" | uniq -d | head -n1)
[ -z "$twice" ] || fail "two folders have the recording $twice"
sort -u "$tmp/named" >"$tmp/wanted"
[ -s "$tmp/wanted" ] || fail "the statements have no recording"
while read -r recording <&3; do
  show "$recording:"
  read_history "$recording"
  grep -E '^[0-9a-f]{64}  ' "$tmp/all" | grep -F "  $recording/" >"$tmp/listed" || true
  if [ -z "$is_huge" ]; then
    check_ranges "$recording" bin
    check_ranges "$recording" times
    check_files "$recording"
    count_messages "$recording"
  else # One stray packet can cause this, and must not fail its whole day.
    check_files "$recording"
    add_limit "the numbers of $recording are too large, so it is NOT PROVED"
    verdict=unproved
  fi
  say "$verdict$whose" >>"$tmp/verdicts"
done 3<"$tmp/wanted"

# Step 3: the newest verdict on the trading hours of each day that you have named, or else of these recordings.
[ -s "$tmp/dates" ] || while read -r name; do say " $name "; done <"$tmp/wanted" >"$tmp/dates"
grep -F -f "$tmp/dates" "$tmp/newest-hours" | while read -r s day channel verdict text; do
  verdict=${verdict%,}
  say "$text" | parts_of_hours | cut -d' ' -f1 | grep -qvxF -f "$tmp/wanted" && verdict=unproved text="a recording is NOT IN THIS FOLDER, $text"
  show "trading hours of $channel on $day: $verdict; $text, in $s"
  say "$verdict" >>"$tmp/of-hours"
done

# Step 4: the result says what was not checked.
comm -23 "$tmp/stated" "$tmp/wanted" >"$tmp/others"
[ ! -s "$tmp/others" ] || say "other recordings, not checked: $(wc -l <"$tmp/others"); to list them: grep -h '^# verdict' *.txt"
cut -d@ -f1 "$tmp/wanted" | while read -r session; do say "$session@"; done | grep -F -f - "$tmp/others" |
  while read -r name; do show "WARNING: the session has another take, which is not checked: $name"; done
verdicts=$(sort "$tmp/verdicts" | uniq -c | tr -s ' ' | paste -sd,)
[ ! -s "$tmp/of-hours" ] || verdicts="$(sort "$tmp/of-hours" | uniq -c | tr -s ' ' | paste -sd,) for the trading hours;$verdicts for whole recordings"
[ "$root" != none ] || add_limit "NO TIMESTAMP was checked, so whoever has the key can have written all this today"
since=''
[ "$newest" = 0 ] || since=", with no change since $(utc "$newest")"
say "OK: the files are those that were signed$since. Verdicts:$verdicts$limits"
leave 0
