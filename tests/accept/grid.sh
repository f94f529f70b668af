#!/usr/bin/env bash
# Black-box acceptance test of the cluster.
#
# Runs from a fresh clone: `tests/accept/grid.sh`. LIVE_RATE, LIVE_READS, RATE, READS, SECONDS_EACH, FROZEN, CUT and SEEDS shrink it. Kafka,
# the bucket, up to four nodes and the clients share one machine: the 20,000 events and 2,000 reads a second of step 1 saturate two fast
# cores, and a slower machine misses deadlines. The rates of the other steps scale with the cores and are printed. The long form of step 6 is
# `SEEDS=20000 tests/accept/grid.sh`. STEPS="2 5" selects steps.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

FROZEN=${FROZEN:-60}
CUT=${CUT:-30}
SEEDS=${SEEDS:-2000}

program --features plants
. tests/accept/cluster
printf '%s cores: %s events and %s reads a second in step 1, then %s and %s\n' "$cores" "$LIVE_RATE" "$LIVE_READS" "$RATE" "$READS"

if selected 1 "a fourth node joins, the first is drained, a range moves, all are restarted in turn"; then
  warm_up
  measure "$work/live.json" reshard
  expect 'failed == 0 and owner_changes > 0 and differing == 0' pauses
fi

if selected 2 "kill -9 of an owner, with two replicas and with one"; then
  lose() {
    begin "killed-$copies-$1" --copies "$copies"
    load "$SECONDS_EACH" > "$work/killed.json" & loading=$!; pids+=($!)
    sleep $((SECONDS_EACH / 3)); kill -9 "${node_pid[2]}"
    wait "$loading" || true
    end
  }
  for copies in 2 1; do
    measure "$work/killed.json" lose
    ask '"copies='"$copies"' all_keys_after_ms=%(all_keys_after_ms)d failed=%(failed)d differing=%(differing)d" % it' "$work/killed.json"
    most=$([ "$copies" = 2 ] && echo 3000 || echo 10000)
    [ "$(ask "it['all_keys_after_ms'] <= $most and it['differing'] == 0" "$work/killed.json")" = True ] || fail "takeover with $copies replicas"
    [ "$copies" = 1 ] || same "failed reads with two replicas" "$(ask 'it["failed"]' "$work/killed.json")" 0
  done
fi

if selected 3 "a process is frozen for a minute during an upload and during a move, then resumes"; then
  # poll FILE: lists all snapshots each second until FILE is removed; counts regressions of epochs and offsets.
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
    await_freeze 2
    sleep "$FROZEN"; kill -CONT "${node_pid[2]}"
    wait "${node_pid[2]}" || true
    wait "$loading" || true
    rm "$work/polling"; wait "$polling"
    # Any node may record the log's end offsets; all other writes require a lease.
    grep 'after it stood still' "$work/node-2.txt" | grep -v '^wrote ends/log' > "$work/zombie.txt" || true
    attempts=$(grep -c . "$work/zombie.txt" || true)
    accepted=$(grep -c 'after it stood still: Done' "$work/zombie.txt" || true)
    printf '%s: zombie_attempts=%s accepted=%s ' "$place" "$attempts" "$accepted"
    ask '"epochs_fell=%(epochs_fell)d v_fell=%(v_fell)d polls=%(polls)d" % it' "$work/polled.json"
    [ "$attempts" -gt 0 ] && [ "$accepted" = 0 ] || fail "a zombie's write was accepted, or it attempted none"
    [ "$(ask 'it["epochs_fell"] == it["v_fell"] == 0 and it["polls"] > 10' "$work/polled.json")" = True ] || fail "a snapshot's epoch or offsets regressed"
    same "differing" "$(ask 'it["differing"]' "$work/frozen.json")" 0
    end
  done
fi

if selected 4 "network partitions during a move: from the peers, one-way, and total"; then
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
      range=$("$fg" ranges --address "$(client_address 1)" -o json | python3 -c 'import json,sys; print(next(r["range"] for r in map(json.loads, sys.stdin) if r["owner"] == "node-1"))')
      "$fg" move "$range" node-2 --wait 20s --address "$(client_address 1)"
      # An isolated node retains its last ownership map.
      stale=0
      while [ $((SECONDS - since)) -le $((CUT + 1)) ]; do
        "$fg" ranges --address "$(client_address 3)" -o json 2>/dev/null | grep -F "\"$range\"" | grep -qF node-1 && stale=$((SECONDS - since)) || true
        sleep 1
      done
      tests/net heal
      wait "$loading" || true
      ask "\"cut=$cut stale_map_ms=${stale}000 failed=%(failed)d of %(reads)d staleness_ms=%(staleness_ms)d differing=%(differing)d\" % it" "$work/cut.json"
      same "differing" "$(ask 'it["differing"]' "$work/cut.json")" 0
      [ "$cut" != "3 1,3 2,1 3,2 3" ] || [ "$stale" -ge "$CUT" ] || fail "gossip was not cut off: the map was right again"
      # The remaining nodes serve all keys: only reads in flight at the time of the cut may fail.
      [ "$(ask 'it["failed"] <= it["reads"] / 100' "$work/cut.json")" = True ] || fail "more than 1 % of reads failed during a network partition"
      end
    done
    tests/net down; tests/kafka/broker stop "$work/far-kafka"; tests/s3/server stop "$work/far-s3"; . "$work/s3/environment"
    machines= brokers=$near
  else
    fail "NOT TRIED: this machine has no network namespaces, or you are not root"
  fi
fi

if selected 5 "definitions change under load while two of three are killed, and again while a partition is added"; then
  begin applied
  load "$SECONDS_EACH" > "$work/applied.json" & loading=$!; pids+=($!)
  sed 's/^      spend: .*/&\n      tries: { count: true, windows: [24h] }/' tests/accept/fraud.yaml > "$work/more.yaml"
  sleep $((SECONDS_EACH / 3))
  "$fg" apply "$work/more.yaml" --address 127.0.0.1:7461 --wait 60s -o json > "$work/apply.json" & applying=$!
  sleep 0.1; kill -9 "${node_pid[2]}" "${node_pid[3]}"; node 2; node 3
  wait "$applying" || fail "definitions were not applied"
  ask '"paused_ms=%(paused_ms)d at=%(at)s" % it' "$work/apply.json"
  tests/kafka/broker tool org.apache.kafka.tools.TopicCommand --bootstrap-server "$brokers" --alter --topic payments --partitions 5 &
  "$fg" apply tests/accept/fraud.yaml --address 127.0.0.1:7461 --wait 60s
  wait "$loading" || true
  same "differing" "$(ask 'it["differing"]' "$work/applied.json")" 0
  end
fi

if selected 6 "simulated: $SEEDS seeds of every scenario"; then
  "$fg" sim run all --seeds "0..$SEEDS" --report json | tee "$work/sim.json"
  same "violations" "$(ask 'it["violations"]' "$work/sim.json")" 0
  same "marks that were not reached" "$(ask '[name for name, times in it["marks"].items() if not times]' "$work/sim.json")" "[]"
fi

if selected 7 "benchmarks and their limits"; then
  "$fg" bench grid --brokers "$brokers" --store "s3://$BUCKET/bench" --report json | tee "$work/bench.json"
  [ "$(ask 'it["detection_ms"] > 0 and it["takeover_ms"] <= 10000 and it["join"]["ratio"] <= 1.5' "$work/bench.json")" = True ] || fail "a benchmark exceeds its limit"
fi

printf '\ngrid: every check held\n'
