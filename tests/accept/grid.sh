#!/usr/bin/env bash
# Acceptance of the grid: what a user types, and the lines it must print. Knows nothing of the code.
#
# Runs from a fresh clone: `tests/accept/grid.sh`. LIVE_RATE, LIVE_READS, RATE, READS, SECONDS_EACH, FROZEN, CUT and SEEDS shrink it. Kafka,
# the bucket, up to four nodes and the clients share one machine: the 20,000 events and 2,000 reads a second of step 1 take two fast cores
# whole, and a slower machine answers late. The other steps get less by cores, which is said. The long form of step 6 is
# `SEEDS=20000 tests/accept/grid.sh`.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

cores=$(nproc)
RATE=${RATE:-$((cores < 16 ? cores * 250 : 20000))}
READS=${READS:-$((cores < 16 ? cores * 25 : 2000))}
LIVE_RATE=${LIVE_RATE:-20000}
LIVE_READS=${LIVE_READS:-2000}
SECONDS_EACH=${SECONDS_EACH:-60}
FROZEN=${FROZEN:-60}
CUT=${CUT:-30}
SEEDS=${SEEDS:-2000}

printf '%s cores: %s events and %s reads a second in step 1, then %s and %s\n' "$cores" "$LIVE_RATE" "$LIVE_READS" "$RATE" "$READS"
cargo build --release --features plants
fg=$PWD/target/release/featuregrid
tests/kafka/broker start "$work/kafka" > "$work/broker.txt"
brokers=$(tail -n 1 "$work/broker.txt")
"$fg" produce payments --brokers "$brokers" --create 4 --count 100000
tests/s3/server start "$work/s3" > "$work/s3.txt"
. "$work/s3/environment" # AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, BUCKET
export FEATUREGRID_GOSSIP__KEYS
FEATUREGRID_GOSSIP__KEYS=$(head -c 32 /dev/urandom | base64)

definitions=tests/accept/fraud.yaml
declare -A life
# With machines of their own (tests/net) or without: where node N answers, and where others hear it.
machines=
answers() { [ -z "$machines" ] && echo "127.0.0.1:746$1" || echo "10.77.$1.2:7460"; }
hears() { [ -z "$machines" ] && echo "127.0.0.1:747$1" || echo "10.77.$1.2:7470"; }
# node N [FLAG...]: the process of node N.
node() {
  local n=$1; shift
  ${machines:+tests/net run "$n"} "$fg" serve --definitions "$definitions" --brokers "$brokers" --store "s3://$BUCKET/$grid" \
    --data "$work/$grid-$n" --name "node-$n" --listen "$(answers "$n")" --gossip "$(hears "$n")" --seeds "$(hears 1),$(hears 2),$(hears 3)" \
    --ranges 64 --snapshot-interval 20s --feast off --metrics off "$@" >> "$work/node-$n.txt" 2>&1 & life[$n]=$!; pids+=($!)
}
# owned N: how many ranges node N owns.
owned() { "$fg" members --address "$(answers "$1")" -o json | python3 -c 'import json,sys; print(next(m["ranges"] for m in map(json.loads, sys.stdin) if m["self"]))'; }
end_node() { kill "${life[$1]}"; wait "${life[$1]}" || true; }
# begin GRID [FLAG...]: a new grid of three.
begin() { grid=$1; shift; rm -f "$work"/node-*.txt; for n in 1 2 3; do node "$n" "$@"; done; "$fg" members --address "$(answers 1)" --wait-for 3 --wait 60s || { tail -n 3 "$work"/node-*.txt >&2; fail "no grid of three"; }; }
end() { for n in "${!life[@]}"; do kill -9 "${life[$n]}" 2>/dev/null || true; done; wait "${life[@]}" 2>/dev/null || true; life=(); }
# load SECONDS [FLAG...]: events and reads at a fixed rate whatever the answers; every reply is compared with the oracle.
load() {
  local seconds=$1; shift
  "$fg" load payments --brokers "$brokers" --addresses "$(answers 1),$(answers 2),$(answers 3)" \
    --events "$RATE/s" --reads "$READS/s" --for "${seconds}s" --deadline 250ms --verify --report json "$@"
}

step "1. a fourth node joins, the first is drained, a range moves, all are restarted in turn"
reshard() {
  # A topic of its own: the grids after it do not have to read all that.
  definitions=$work/live.yaml
  sed "s/topic: payments/topic: live-$1/" tests/accept/fraud.yaml > "$definitions"
  "$fg" produce payments --brokers "$brokers" --topic "live-$1" --create 4 --count 100000
  begin "live-$1"
  RATE=$LIVE_RATE READS=$LIVE_READS load "$SECONDS_EACH" --entities 1 > "$work/live.json" & loading=$!; pids+=($!)
  sleep $((SECONDS_EACH / 6)); node 4
  sleep $((SECONDS_EACH / 6)); "$fg" drain node-1 --wait 60s --address 127.0.0.1:7462
  range=$("$fg" ranges --address 127.0.0.1:7462 -o json | python3 -c 'import json,sys; print(next(r["range"] for r in map(json.loads, sys.stdin) if r["owner"] == "node-2"))')
  "$fg" move "$range" node-3 --wait 30s --address 127.0.0.1:7462
  for n in 2 3 4; do kill "${life[$n]}"; wait "${life[$n]}" || true; node "$n"; "$fg" members --address "127.0.0.1:746$n" --wait-for 3 --wait 60s; done
  wait "$loading" || true
  end
}
measure "$work/live.json" reshard
definitions=tests/accept/fraud.yaml
# The longest time that a range lacked records, and the longest that it had no owner, as those say who gave one away.
paused=$(sed -n 's/.*the range has moved.*paused_ms\W*\([0-9]*\).*/\1/p' "$work"/node-*.txt | sort -n | tail -n 1)
ask '"failed=%(failed)d owner_changes=%(owner_changes)d differing=%(differing)d fold_pause_ms=%(staleness_ms)d output_pause_ms='"${paused:?no range has moved}"'" % it' "$work/live.json"
[ "$(ask 'it["failed"] == 0 and it["owner_changes"] > 0 and it["differing"] == 0' "$work/live.json")" = True ] || fail "resharding was noticed"

step "2. kill -9 of an owner, with two copies and with one"
lose() {
  begin "killed-$copies-$1" --copies "$copies"
  load "$SECONDS_EACH" > "$work/killed.json" & loading=$!; pids+=($!)
  sleep $((SECONDS_EACH / 3)); kill -9 "${life[2]}"
  wait "$loading" || true
  end
}
for copies in 2 1; do
  measure "$work/killed.json" lose
  ask '"copies='"$copies"' all_keys_after_ms=%(all_keys_after_ms)d failed=%(failed)d differing=%(differing)d" % it' "$work/killed.json"
  most=$([ "$copies" = 2 ] && echo 3000 || echo 10000)
  [ "$(ask "it['all_keys_after_ms'] <= $most and it['differing'] == 0" "$work/killed.json")" = True ] || fail "takeover with $copies copies"
  [ "$copies" = 1 ] || same "failed reads with two copies" "$(ask 'it["failed"]' "$work/killed.json")" 0
done

step "3. a process stands still for a minute in mid-upload and in mid-move, then goes on"
# poll FILE: what is durable of every range, each second, until the file is removed; says what ever went back.
poll() { python3 - "$fg" "s3://$BUCKET/$grid" "$1" <<'PYTHON'
import json, os, subprocess, sys, time
fg, store, running = sys.argv[1:]
before, fell, polls = {}, {"epochs_fell": 0, "v_fell": 0}, 0
while os.path.exists(running):
    lines = subprocess.run([fg, "snapshot", "ls", "--store", store, "-o", "json"], capture_output=True, text=True).stdout
    for now in map(json.loads, lines.splitlines()):
        was = before.get(now["range"], now)
        fell["epochs_fell"] += now["epoch"] < was["epoch"]
        fell["v_fell"] += any(now["v"].get(partition, 0) < at for partition, at in was["v"].items())
        before[now["range"]] = now
    polls += 1
    time.sleep(1)
print(json.dumps({**fell, "polls": polls}))
PYTHON
}
for place in in_upload:20 in_move:5; do
  begin "frozen-${place%:*}"
  end_node 2; FEATUREGRID_FREEZE_AT=$place node 2; "$fg" members --address 127.0.0.1:7461 --wait-for 3 --wait 60s
  touch "$work/polling"; poll "$work/polling" > "$work/polled.json" & polling=$!; pids+=($!)
  load $((FROZEN + 40)) > "$work/frozen.json" & loading=$!; pids+=($!)
  if [ "$place" = in_move:5 ]; then
    until [ "$(owned 2)" -ge 10 ]; do sleep 0.2; done
    "$fg" drain node-2 --address 127.0.0.1:7461
  fi
  until grep -q '^[^ ]* ([^)]*) T' "/proc/${life[2]}/stat"; do
    kill -0 "$loading" || fail "it never got to $place"
    sleep 0.2
  done
  sleep "$FROZEN"; kill -CONT "${life[2]}"
  wait "${life[2]}" || true
  wait "$loading" || true
  rm "$work/polling"; wait "$polling"
  # Where the log ended when is for anybody to say; the rest takes a lease.
  grep 'after it stood still' "$work/node-2.txt" | grep -v '^wrote ends/log' > "$work/zombie.txt" || true
  attempts=$(grep -c . "$work/zombie.txt" || true)
  accepted=$(grep -c 'after it stood still: Done' "$work/zombie.txt" || true)
  printf '%s: zombie_attempts=%s accepted=%s ' "$place" "$attempts" "$accepted"
  ask '"epochs_fell=%(epochs_fell)d v_fell=%(v_fell)d polls=%(polls)d" % it' "$work/polled.json"
  [ "$attempts" -gt 0 ] && [ "$accepted" = 0 ] || fail "a zombie was heard, or did not try"
  [ "$(ask 'it["epochs_fell"] == it["v_fell"] == 0 and it["polls"] > 10' "$work/polled.json")" = True ] || fail "what is durable went back"
  same "differing" "$(ask 'it["differing"]' "$work/frozen.json")" 0
  end
done

step "4. a node that others do not hear during a move, one that is not heard but hears, one that nobody reaches"
if tests/net up 3; then
  machines=1
  trap 'tests/net down; cleanup' EXIT
  export UNTIL_PID=$$
  LISTEN_ON=10.77.0.2 tests/kafka/broker start "$work/far-kafka" > "$work/far.txt"; near=$brokers brokers=$(tail -n 1 "$work/far.txt")
  LISTEN_ON=10.77.0.2 tests/s3/server start "$work/far-s3" > /dev/null; . "$work/far-s3/environment"
  "$fg" produce payments --brokers "$brokers" --create 4 --count 100000
  for cut in "3 1,3 2,1 3,2 3" "3 1,3 2" "3 all,all 3"; do
    begin "cut-$(tr -dc 0-9a <<< "$cut")"
    load $((CUT + 30)) > "$work/cut.json" & loading=$!; pids+=($!)
    sleep 5
    (IFS=,; for way in $cut; do IFS=' ' read -r from to <<< "$way"; tests/net cut "$from" "$to"; done)
    since=$SECONDS
    range=$("$fg" ranges --address "$(answers 1)" -o json | python3 -c 'import json,sys; print(next(r["range"] for r in map(json.loads, sys.stdin) if r["owner"] == "node-1"))')
    "$fg" move "$range" node-2 --wait 20s --address "$(answers 1)"
    # Who hears nothing goes on believing what it heard last.
    stale=0
    while [ $((SECONDS - since)) -le $((CUT + 1)) ]; do
      "$fg" ranges --address "$(answers 3)" -o json 2>/dev/null | grep -F "\"$range\"" | grep -qF node-1 && stale=$((SECONDS - since)) || true
      sleep 1
    done
    tests/net heal
    wait "$loading" || true
    ask "\"cut=$cut stale_map_ms=${stale}000 failed=%(failed)d of %(reads)d staleness_ms=%(staleness_ms)d differing=%(differing)d\" % it" "$work/cut.json"
    same "differing" "$(ask 'it["differing"]' "$work/cut.json")" 0
    [ "$cut" != "3 1,3 2,1 3,2 3" ] || [ "$stale" -ge "$CUT" ] || fail "gossip was not cut off: the map was right again"
    # Whoever is left answers for all: only what was under way at the moment of the cut may fail.
    [ "$(ask 'it["failed"] <= it["reads"] / 100' "$work/cut.json")" = True ] || fail "a cut was noticed"
    end
  done
  tests/net down; tests/kafka/broker stop "$work/far-kafka"; tests/s3/server stop "$work/far-s3"; . "$work/s3/environment"
  machines= brokers=$near
else
  fail "NOT TRIED: this machine has no network namespaces, or you are not root"
fi

step "5. definitions change under load while two of three are killed, and again while a partition is added"
begin applied
load "$SECONDS_EACH" > "$work/applied.json" & loading=$!; pids+=($!)
sed 's/^      spend: .*/&\n      tries: { count: true, windows: [24h] }/' tests/accept/fraud.yaml > "$work/more.yaml"
sleep $((SECONDS_EACH / 3))
"$fg" apply "$work/more.yaml" --address 127.0.0.1:7461 --wait 60s -o json > "$work/apply.json" & applying=$!
sleep 0.1; kill -9 "${life[2]}" "${life[3]}"; node 2; node 3
wait "$applying" || fail "definitions were not applied"
ask '"paused_ms=%(paused_ms)d at=%(at)s" % it' "$work/apply.json"
tests/kafka/broker tool org.apache.kafka.tools.TopicCommand --bootstrap-server "$brokers" --alter --topic payments --partitions 5 &
"$fg" apply tests/accept/fraud.yaml --address 127.0.0.1:7461 --wait 60s
wait "$loading" || true
same "differing" "$(ask 'it["differing"]' "$work/applied.json")" 0
end

step "6. simulated: $SEEDS seeds of every scenario"
"$fg" sim run all --seeds "0..$SEEDS" --report json | tee "$work/sim.json"
same "violations" "$(ask 'it["violations"]' "$work/sim.json")" 0
same "marks that were not reached" "$(ask '[name for name, times in it["marks"].items() if not times]' "$work/sim.json")" "[]"

step "7. figures beside their limits"
"$fg" bench grid --brokers "$brokers" --store "s3://$BUCKET/bench" --report json | tee "$work/bench.json"
[ "$(ask 'it["detection_ms"] > 0 and it["takeover_ms"] <= 10000 and it["join"]["ratio"] <= 1.5' "$work/bench.json")" = True ] || fail "a figure misses its limit"

printf '\ngrid: every check held\n'
