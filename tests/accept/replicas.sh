#!/usr/bin/env bash
# Acceptance of the replica table, the rights to have effects, and the simulator that runs the server's own state machines.
#
# Runs from a fresh clone: `tests/accept/replicas.sh`. STEPS="1 5" selects steps; `cluster` has the rates. The long form of step 1 is
# `featuregrid sim run all --seeds 0..20000`.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

program --features plants
new=$fg
old=$(tests/released 02b0c23)
. tests/accept/cluster

if selected 1 "the simulator"; then
  TIMEFORMAT=%U
  # At the same time, so that both meet the same speed of a shared machine.
  declare -A simulating
  for side in old new; do
    { time "${!side}" sim run all --seeds 0..2000 --report json > "$work/$side.json"; } 2> "$work/$side.seconds" & simulating[$side]=$!
  done
  for side in old new; do wait "${simulating[$side]}" || fail "$(cat "$work/$side.json")"; done
  # A report lists only the marks that were reached.
  marks="$(ask 'list(it["marks"])' "$work/old.json") + ['drops', 'shard_restarts']"
  expect 'violations == 0 and not missed and cpu_seconds <= released_cpu_seconds' ask "dict(violations=it['violations'],
    missed=sorted(set($marks) - set(it['marks'])), cpu_seconds=$(cat "$work/new.seconds"), released_cpu_seconds=$(cat "$work/old.seconds"))" "$work/new.json"
  "$fg" sim plants > "$work/plants.txt" || true
  expect 'uncaught == 0' tail -n 1 "$work/plants.txt"
  for plant in read_while_catching_up effects_before_restore owned_range_drains drop_before_detach lost_shard_serves; do
    grep "^$plant  *detected" "$work/plants.txt" || fail "$plant is not detected"
  done
fi

if selected 2 "one node in two worlds"; then
  expect 'shell_lines <= 600' printf '{"shell_lines": %s}\n' "$(git ls-files 'simulations/src/world/node*' | xargs cat | wc -l)"
  for machine in ActivationBarrier PartitionFeed RangeController; do
    same "definitions of $machine" "$(git grep -lw "struct $machine" -- '*.rs' | cut -d/ -f1)" actors
    for world in node/server simulations/src/world; do git grep -qw $machine -- $world || fail "$world does not use $machine"; done
  done
  ! git grep -nE 'fn (hold|release)\(' -- actors/src/feed ':!*tests*' simulations/src || fail "a second activation barrier"
  ! git grep -nE 'sleep\(|interval\(|CHECK_INTERVAL' -- 'node/server/src/cluster/replicas*' 'node/server/src/state/replica*' 'node/server/src/routing*' || fail "a loop polls for the state of a range"
  ! git grep -nwE 'DEPARTURE_GRACE|DRAIN_PERIOD|TransferTracker|PendingRanges' -- '*.rs' || fail "a copy of the state of a range, or a delay for it"
fi

if selected 3 "chaos, with ten seeds"; then
  for seed in {1..10}; do
    "$fg" demo fraud --nodes 3 --chaos --verify --seed "$seed" --brokers "$brokers" --topic "chaos-$seed" --report json > "$work/chaos.json" 2> "$work/chaos.txt" || tail "$work/chaos.txt"
    expect 'failed == 0 and differing == 0 and compared > 0' ask '{key: it[key] for key in ("failed", "differing", "compared", "owner_changes")}' "$work/chaos.json"
  done
fi

if selected 4 "pauses of resharding, beside 02b0c23"; then
  warm_up
  for run in {1..5}; do
    for side in old new; do
      fg=${!side} loader=$new reshard "$side-$run" > /dev/null
      printf '%s ' $side
      pauses | tee -a "$work/$side.pauses"
    done
  done
  median() { ask "sorted(run['$2_ms'] for run in lines)[2]" "$work/$1.pauses"; }
  # `fold_pause_ms` is the bound that replies state, which includes the interval between samples of the log's end. `lag_ms` is the pause alone.
  expect '2 * output <= released_output and 2 * fold <= released_fold and lag <= released_lag' \
    printf '{"output": %s, "released_output": %s, "lag": %s, "released_lag": %s, "fold": %s, "released_fold": %s}\n' \
    $(for figure in output_pause lag fold_pause; do median new $figure; median old $figure; done)
fi

if selected 5 "an owner is frozen for 30 s, after it has decided to release a range"; then
  begin frozen
  end_node 2; FEATUREGRID_FREEZE_AT=before_release:5 node 2; "$fg" members --address 127.0.0.1:7461 --wait-for 3 --wait 60s > /dev/null
  load 50 > "$work/frozen.json" & loading=$!; pids+=($!)
  until [ "$(owned 2)" -ge 10 ]; do sleep 0.2; done
  "$fg" drain node-2 --address 127.0.0.1:7461
  await_freeze 2
  sleep 30; kill -CONT "${node_pid[2]}"
  wait "${node_pid[2]}" "$loading" || true
  # The node learns from a write of its lease that it was fenced. Any node may record the log's end offsets.
  grep 'after it stood still' "$work/node-2.txt" | grep -v '^wrote ends/log' > "$work/zombie.txt" || true
  expect 'refused > 0 and attempted == 0 and accepted == 0 and differing == 0' printf '{"refused": %s, "attempted": %s, "accepted": %s, "differing": %s}\n' \
    "$(sed -n 's/.*refused_effects\W*\([0-9]*\).*/\1/p' "$work/node-2.txt" | tail -n 1)" "$(grep -cv '^wrote lease/' "$work/zombie.txt")" \
    "$(grep -c ': Done' "$work/zombie.txt")" "$(ask 'it["differing"]' "$work/frozen.json")"
  end
fi

if selected 6 "speed"; then tests/accept/speed "$fg"; fi

if selected 7 "a node of 02b0c23 joins a cluster that 02b0c23 began, owns ranges, and leaves"; then
  fg=$old begin mixed > /dev/null
  for n in 1 2 3; do end_node $n; node $n; "$fg" members --address "$(client_address $n)" --wait-for 3 --wait 60s > /dev/null; done
  load 40 > "$work/mixed.json" & loading=$!; pids+=($!)
  sleep 5; fg=$old node 4; sleep 20
  held=$(owned 4)
  "$fg" drain node-4 --wait 60s --address 127.0.0.1:7461
  end_node 4
  wait "$loading" || true
  expect 'owned >= 8 and failed == 0 and differing == 0 and compared > 0' ask "dict({key: it[key] for key in ('failed', 'differing', 'compared')}, owned=$held)" "$work/mixed.json"
  end
fi

if selected 8 "the acceptance of the cluster"; then STEPS= tests/accept/grid.sh; fi

printf '\nreplicas: every check held\n'
