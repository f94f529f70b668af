#!/usr/bin/env bash
# Acceptance of the Python package: installation, protobuf versions, values, failover, training sets and Feast.
#
# Runs from a fresh clone: `tests/accept/python.sh`. With FEATUREGRID_PROGRAM, that program is used and none is built.
# STEPS="4 8" selects steps.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

# The commit of release 0.1.0.
RELEASED=02b0c2374f3e7a4abed075267e37eea44e738fe7

program

uv=$work/pip/bin/uv
# environment NAME REQUIREMENT...: a new virtual environment in $work/NAME.
environment() {
  "$uv" venv --quiet --python "$work/pip/bin/python" "$work/$1"
  "$uv" pip install --quiet --python "$work/$1" "${@:2}"
}

# set_up: what steps 1 and 2 share: a clone, uv, both wheels, and a node at $address with one event.
set_up() {
  [ ! -d "$work/clone" ] || return 0
  git clone --quiet . "$work/clone"
  python3 -m venv "$work/pip"
  "$work/pip/bin/pip" install --quiet --disable-pip-version-check uv
  "$work/clone/protocol/python/build" "$fg" "$work/wheels"
  "$fg" serve --definitions tests/accept/push.yaml --data "$work/data" --listen 127.0.0.1:0 --feast off --metrics off 2> "$work/node.log" &
  pids+=($!)
  for _ in $(seq 600); do grep -q 'rebuilt' "$work/node.log" && break; sleep 0.1; done
  address=$(ask '[line["address"] for line in lines if line["message"] == "listening"][0]' "$work/node.log")
  "$fg" push payments "{\"id\": 1, \"user_id\": \"u1\", \"amount\": 12.5, \"ts\": $(date +%s)000}" --address "$address" > /dev/null
}

if selected 1 "installation from git without Rust, and the wheel with the program"; then
  set_up
  read_total="import featuregrid as fg; print(fg.Client('$address').get('spend', {'user_id': 'u1'})['total_24h'])"
  url="git+file://$work/clone#subdirectory=protocol/python"
  for installer in pip uv; do
    SECONDS=0
    if [ $installer = pip ]; then "$work/pip/bin/pip" install --quiet --disable-pip-version-check "$url"; else environment uv "$url"; fi
    printf '%s: %s s\n' $installer $SECONDS
    [ $SECONDS -lt 60 ] || fail "$installer took $SECONDS s"
    same "a read after $installer install" "$("$work/$installer/bin/python" -c "$read_total")" 12.5
  done
  environment wheel "$(echo "$work"/wheels/*linux*.whl)[frames]"
  same "the program of the wheel" "$("$work/wheel/bin/featuregrid" --version)" "$("$fg" --version)"
  env -u FEATUREGRID_PROGRAM "$work/wheel/bin/python" - <<'PYTHON' || fail "evaluate with the program of the wheel"
import featuregrid as fg, pyarrow as pa
events = pa.table({"id": [1], "user_id": ["u1"], "amount": [12.5], "ts": ["2026-01-01T12:00:00Z"]})
spine = pa.table({"user_id": ["u1"], "as_of": ["2026-01-01T12:01:00Z"]})
assert fg.evaluate("tests/accept/push.yaml", events, spine)["total_1h"].to_pylist() == [12.5]
PYTHON
fi

if selected 2 "four versions of protobuf, each in one process with its own stubs of 0.1.0"; then
  set_up
  git archive $RELEASED protocol/proto | tar -x -C "$work"
  for version in 4.25 5.29 6.33 7.37; do
    environment $version "$work"/wheels/*-any.whl "protobuf==$version.*" grpcio-tools
    mkdir "$work/stubs-$version"
    (cd "$work/stubs-$version"
      "$work/$version/bin/python" -m grpc_tools.protoc -I "$work/protocol/proto" --python_out=. --grpc_python_out=. featuregrid/v1/featuregrid.proto
      "$work/$version/bin/python" - "$address" <<'PYTHON'
import sys, google.protobuf, grpc, featuregrid as fg
from featuregrid.v1 import featuregrid_pb2 as pb, featuregrid_pb2_grpc as rpc
request = pb.GetFeaturesRequest(views=["spend"], entities=[pb.EntityKey(parts=["u1"])])
columns = rpc.FeatureGridStub(grpc.insecure_channel(sys.argv[1])).GetFeatures(request).features
want = {it.feature: it.ints.values[0] if it.HasField("ints") else it.decimals.unscaled[0] / 10**it.decimals.scale for it in columns}
assert fg.Client(sys.argv[1]).get("spend", {"user_id": "u1"}) == want
print(google.protobuf.__version__, want)
PYTHON
    ) || fail "protobuf $version"
  done
fi

if selected 3 "every operator: values, statuses and types equal those of the command line"; then
  protocol/python/test -k test_operators
fi

if selected 4 "500 events/s and 100 reads/s on three nodes with Kafka and S3; one is killed or frozen every 20 s"; then
  tests/peers/run python faults --program "$fg" --for 5m | tee "$work/faults.json"
  same "failed reads of both clients" "$(ask 'it["failed"]["sync"] + it["failed"]["async"]' "$work/faults.json")" 0
  printf 'reads above 250 ms: %s\n' "$(ask 'it["slow"]' "$work/faults.json")"
  same "values that differ offline" "$(ask 'it["differing"]["training_set"] + it["differing"]["feast"]' "$work/faults.json")" 0
  same "a training set without wait" "$(ask 'it["without_wait"]' "$work/faults.json")" IncompleteHistory
fi

if selected 5 "median latency of 50 users x 60 features in 20 views"; then
  tests/peers/run python latency --program "$fg" | tee "$work/latency.json"
  same "Client.get is fast enough" "$(ask 'it["client"] <= min(it["feast_redis"] / 10, it["redis"] * 10)' "$work/latency.json")" True
  same "the Feast plugin is fast enough" "$(ask 'it["plugin"] <= it["feast_redis"] / 3' "$work/latency.json")" True
fi

if selected 6 "Feast: two entity types, an empty last_n, an on-demand view, async, other: redis, a token"; then
  for version in 0.64 0.68; do
    tests/peers/run python feast --program "$fg" --feast $version | tee "$work/feast.json"
    same "differing values and calls per request ($version)" "$(ask '[it["differing"], it["calls_per_request"]]' "$work/feast.json")" "[0, 1]"
  done
fi

if selected 7 "featuregrid feast import of five StreamFeatureViews, one with a Python function"; then
  tests/peers/run python import --program "$fg" | tee "$work/import.json"
  same "differing values, refused views, exit code" "$(ask '[it["differing"], len(it["refused"]), it["exit"]]' "$work/import.json")" "[0, 1, 1]"
fi

if selected 8 "1 M events and 100,000 spine rows as frames; an interrupt"; then
  tests/peers/run python frames --program "$fg" | tee "$work/frames.json"
  same "frames add at most 15 %" "$(ask 'it["python_seconds"] <= 1.15 * it["command_seconds"]' "$work/frames.json")" True
  same "an interrupt ends the program" "$(ask 'it["interrupt_seconds"] <= 1 and it["files_left"] == 0' "$work/frames.json")" True
fi

if selected 9 "mypy --strict, pyright, Python 3.10 and 3.14, the notebook"; then
  protocol/python/test
  tests/peers/run python contracts --program "$fg" --types -k test_contract
fi

printf '\npython: every check held\n'
