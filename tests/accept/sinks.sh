#!/usr/bin/env bash
# Acceptance of sinks: three nodes with Kafka, an S3 server, Redis and a model on loopback. The scenarios are in tests/sinks.
#
# Runs from a fresh clone: `tests/accept/sinks.sh`. STEPS="1 5" selects steps.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

program --features plants
run=tests/sinks/run

if selected 1 "2,000 payments/s for 60 s"; then
  expect 'events == 120000 and compared == expected > 0 and missing == repeated == differing == 0 and p50_ms <= 100' $run steady
fi
if selected 2 "20 rounds of kill -9"; then
  expect 'rounds == 20 and expected > 0 and missing == differing == 0 and repeated_seconds <= 3 and resumed_seconds <= 15' $run kills at_least_once
fi
if selected 3 "the same with transactions, and a node that is frozen for 30 s"; then
  expect 'rounds == 20 and frozen and expected > 0 and missing == repeated == differing == 0 and resumed_seconds <= 15' $run kills exactly_once
fi
if selected 4 "a model that is slow, fails, and is stopped for 10 minutes"; then
  expect 'stopped_seconds >= 600 and reads > 0 and failed_reads == missing == 0 and dead > 0 and freshness_p99_ms < 1000
    and restarted == 3 and scored_after_seconds <= 5' $run model_outage
fi
if selected 5 "all nodes are stopped for one hour of event time"; then
  expect 'compared == expected > 0 and missing == differing == skipped == wrong_times == 0' $run backlog
fi
if selected 6 "intervals and corrections"; then
  expect 'records > 0 and missing == unexpected == differing == 0 and corrections == 1' $run intervals
fi
if selected 7 "Feast reads Redis"; then
  expect 'users == 1000 and differing == differing_after_resend == idle_count == 0 and idle_seconds <= 480' $run feast_redis
  cargo test --workspace --locked --features plants --lib feast_layout | tee "$work/vectors.txt" | grep '^test .*ok$'
fi
if selected 8 "definitions change under load"; then
  expect 'expected > 0 and missing == differing == dead == 0 and renamed and added > 0 and removed_has_stopped' $run apply
fi
if selected 9 "format level 1"; then
  expect 'owned > 0 and exit_code == 1 and names_upgrade and sent_after_upgrade > 0' $run level_one
  same "changed golden files" "$(git diff --name-only --diff-filter=MD d23609d6 -- tests/golden)" ""
fi
if selected 10 "the simulator"; then
  for scenario in all sinks; do expect 'violations == 0' "$fg" sim run $scenario --seeds 0..2000 --report json; done
  "$fg" sim model
  "$fg" sim plants > "$work/plants.txt" || true
  expect 'uncaught == 0' tail -n 1 "$work/plants.txt"
  for trace in 1 2 4 6 7 9 10 11 12 16 18; do grep "^s${trace}_[a-z_]*  *detected" "$work/plants.txt" || fail "S$trace is not detected"; done
fi
if selected 11 "speed"; then
  expect 'features == 30 and value <= 20' "$fg" bench sinks --report json
  tests/accept/speed "$fg"
fi
if selected 12 "formats, model protocols, HTTP, Parquet and bad settings"; then $run destinations; fi
if selected 13 "a topic is missing for longer than the slack"; then
  expect 'missing == differing == 0 and skipped > 0 and listed and seconds_applied_meanwhile == seconds' $run behind skip
  expect 'missing == differing == skipped == 0 and compared == expected > 0 and seconds_applied_meanwhile < seconds' $run behind pause
fi
if selected 14 "KServe and MLflow"; then
  expect 'scored == [payments - 1] * 4 and differing == 0 and dead == {"mlflow": 1, "kserve_grpc": 1}' $run model_servers
fi

printf '\nsinks: every check held\n'
