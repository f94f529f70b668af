#!/usr/bin/env bash
# Acceptance of speed: prints each figure beside its target, and fails at the end if one is missed. Every comparison is with 02b0c23, a
# limit or a peer in the same run, as the median of alternating pairs.
#
# Runs from a fresh clone, on an idle machine: `tests/accept/speed.sh`. STEPS="1 5" selects steps; PAIRS=3 is quicker and less exact.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

program
new=$fg
old=$(tests/released 02b0c23)
PAIRS=${PAIRS:-10}
missed=0

# pairs COUNT FIRST SECOND: calls two functions in turn, and collects their reports in $work/FIRST and $work/SECOND.
pairs() {
  local pair order side
  rm -f "$work/$2" "$work/$3"
  for pair in $(seq "$1"); do
    ((pair % 2)) && order="$2 $3" || order="$3 $2"
    for side in $order; do "$side" 2> "$work/errors" | tail -n 1 >> "$work/$side" || fail "$side: $(tail -n 3 "$work/errors")"; done
  done
}
# median NAME EXPRESSION: of the reports in $work/NAME, each of which is `it`.
median() { ask "__import__('statistics').median($2 for it in lines)" "$work/$1"; }
# row TITLE VALUE TARGET: both are Python expressions; less is better.
row() {
  python3 -c "import sys
value, target = $2, $3
print(f'{sys.argv[1]:<62} {value:>9.2f}  target {target:>9.2f}  ' + ('reached' if value <= target else 'MISSED'))
sys.exit(value > target)" "$1" || missed=$((missed + 1))
}
kafka() {
  [ -z "${brokers:-}" ] || return 0
  brokers=$(tests/kafka/broker start "$work/kafka" | tail -n 1)
  "$fg" bench ingest --brokers "$brokers" --events 2000000 --report json > "$work/stages" 2> /dev/null
  topic=$(ask 'it["topic"]' "$work/stages")
}
stage() { "$1" bench ingest --brokers "$brokers" --topic "$topic" --stage "${@:2}"; }
cpu='it["cpu_us_per_event"]'

if selected 1 "fold, ns per event"; then
  fold_old() { "$old" bench fold --keys 10000 --report json; }
  fold_new() { "$new" bench fold --keys 10000 --report json; }
  pairs "$PAIRS" fold_old fold_new
  small=$(median fold_new 'it["cases"][0]["value"]')
  row "10 K entities: half of 02b0c23" "$small" "$(median fold_old 'it["cases"][0]["value"]') / 2"
  for keys in 1000000 5000000; do
    for _ in 1 2 3; do "$new" bench fold --keys $keys --report json; done > "$work/$keys"
    row "$keys entities: 10 K plus 3 x the limit" "$(median $keys 'it["cases"][0]["value"]')" "$small + 3 * $(median $keys 'it["cases"][0]["limit"]')"
  done
fi

if selected 2 "ingest, CPU us per event"; then
  "$new" bench decode --report json > "$work/decode"
  row "decoding: serde_json into a fixed struct" "$(median decode 'it["value"]')" "$(median decode 'it["limit"]')"
  kafka
  limit() { stage "$new" limit; }
  node_new() { stage "$new" node; }
  node_old() { stage "$old" node; }
  pairs "$PAIRS" limit node_new
  row "whole node: 1.8 x its limit" "$(median node_new "$cpu")" "1.8 * $(median limit "$cpu")"
  pairs "$PAIRS" node_old node_new
  row "whole node: 02b0c23" "$(median node_new "$cpu")" "$(median node_old "$cpu")"
  few() { stage "$new" node --shards 8; }
  many() { stage "$new" node --shards 256; }
  pairs "$PAIRS" few many
  row "256 shards: 1.1 x 8 shards" "$(median many "$cpu")" "1.1 * $(median few "$cpu")"
fi

if selected 3 "5,000 events/s"; then
  kafka
  # quiet BINARY: the CPU time of a node over 10 s. Then 200 pushes, each of which returns when a read has seen its event.
  quiet() {
    local name=quiet-$RANDOM$RANDOM node producer
    sed "s/topic: payments/topic: $name/" tests/accept/fraud.yaml > "$work/quiet.yaml"
    "$new" produce payments --brokers "$brokers" --topic "$name" --create 4 --count 1 >&2
    "$1" serve --definitions "$work/quiet.yaml" --brokers "$brokers" --data "$work/$name" --listen 127.0.0.1:7481 --feast off \
      --metrics 127.0.0.1:7483 --snapshot-interval 1h >&2 & node=$!
    "$new" produce payments --brokers "$brokers" --topic "$name" --rate 5000/s >&2 & producer=$!
    sleep 5
    python3 tests/accept/quiet.py $node http://127.0.0.1:7483/metrics 10 "$new" 127.0.0.1:7481 || true
    kill -9 $node $producer
  }
  quiet_old() { quiet "$old"; }
  quiet_new() { quiet "$new"; }
  pairs $(((PAIRS + 2) / 3)) quiet_old quiet_new
  row "CPU us per event: 3 x that at full speed" "$(median quiet_new "$cpu")" "3 * $(median stages "$cpu['node']")"
  row "CPU us per event: 02b0c23" "$(median quiet_new "$cpu")" "$(median quiet_old "$cpu")"
  row "freshness p99, ms: 02b0c23" "$(median quiet_new 'it["freshness_p99_ms"]')" "$(median quiet_old 'it["freshness_p99_ms"]')"
fi

reads() { [ -e "$work/reads" ] || "$new" bench read --seconds 3 --report json > "$work/reads" 2> /dev/null; }
of() { median reads "it$(printf '["%s"]' "$@")"; }

if selected 4 "reads, ms"; then
  reads
  for figure in p50 p99; do row "1000 x 10, $figure: Redis MGET" "$(of alone 1000x10 ${figure}_ms)" "$(of redis_mget_1000x10 ${figure}_ms)"; done
  row "50 x 60, p99" "$(of alone 50x60 p99_ms)" 1.5
  row "50 x 60, p99 at half load: 3 x that alone" "$(of ingesting 50x60 p99_ms)" "3 * $(of alone 50x60 p99_ms)"
fi

if selected 5 "event to readable, embedded log, half load, ms"; then
  reads
  row "p99: 2 ms above that of the append" "$(of event_to_readable p99_ms)" "$(of event_to_readable append_p99_ms) + 2"
fi

if selected 6 "training sets, CPU s for 1 M events and 100 K rows"; then
  training_old() { "$old" bench training --events 1000000 --rows 100000 --report json; }
  training_new() { "$new" bench training --events 1000000 --rows 100000 --report json; }
  pairs $(((PAIRS + 2) / 3)) training_old training_new
  for case in 0:happened 1:known; do
    seconds="it['cases'][${case%:*}]['whole_s']"
    row "as ${case#*:}: a third of 02b0c23" "$(median training_new "$seconds")" "$(median training_old "$seconds") / 3"
  done
fi

if selected 7 "values are the same"; then
  expect 'violations == differing == 0' "$new" sim run all --seeds 0..300 --report json > /dev/null
  expect 'compared >= 1000000 and differing == 0' "$new" sim windows --compare 1000000 --report json > /dev/null
  kafka
  sed "s/topic: payments/topic: $topic/" tests/accept/fraud.yaml > "$work/digest.yaml"
  digest() { "$1" state digest --definitions "$work/digest.yaml" --brokers "$brokers" "${@:2}" 2> /dev/null; }
  released=$(digest "$old")
  for shards in 1 7 256; do same "digest with $shards shards" "$(digest "$new" --shards $shards)" "$released"; done
  printf 'no difference in the simulator, in windows and in the digest of 02b0c23\n'
fi

[ $missed -eq 0 ] || fail "$missed targets are missed"
printf '\nspeed: every target is reached\n'
