#!/usr/bin/env bash
# Acceptance of input: fields, record formats, schema registries, several rows in a record, and files.
#
# Runs from a fresh clone: `tests/accept/input.sh`. STEPS and FEATUREGRID_PROGRAM: see `checks`.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"
export AWS_EC2_METADATA_DISABLED=true
program
run=tests/input/run

if selected 1 "records as topics hold them, with reading 2 and with the definitions as they were"; then
  expect 'cases > 0 and wrong == changed_since_release == unexplained == 0 and most_changed_lines <= 4' $run cases
fi
if selected 2 "files as people save them"; then
  expect 'files > 0 and wrong == silent == 0' $run files
fi
if selected 3 "Avro, Protobuf and JSON Schema from Confluent's client, three versions of each"; then
  expect 'records == 300000 and schemas == 9 and values > 0 and differing == 0' $run formats
fi
if selected 4 "the registry is frozen"; then
  expect 'waiting_named and reads > 0 and dead_letters == failed_reads == differing == 0 and recovery_seconds <= 5' $run registry_outage
fi
if selected 5 "another registry gives the same ids to other schemas"; then
  expect 'same_digest and conflict_named' $run registry_replaced
fi
if selected 6 "100,000 records of 10 rows, with kill -9, duplicates and late rows"; then
  expect 'records == 100000 and rows == 1000000 and duplicates == late == whole_dead_letters == 1000 and differing == 0' $run explode
fi
if selected 7 "the cost of decoding"; then
  expect 'json_instructions_to_release <= 1.02 and avro_to_json <= 1 and protobuf_to_json <= 1' $run decoding
fi
if selected 8 "state and column ids of 02b0c23"; then
  expect 'same_digest_folder and same_digest_bucket and column_ids > 0 and changed_column_ids == 0' $run released
fi
if selected 9 "100,000 events in every file format, newest first"; then
  expect 'events == 100000 and forms >= 7 and differing == wrong_label_types == 0' $run tables
fi
if selected 10 "simulation and fuzzing"; then
  expect 'violations == 0' "$fg" sim run all --seeds 0..300 --report json
  .ci/test build simulation
  tests/fuzz/run 600
fi

printf '\ninput: every check held%s\n' "${STEPS:+ in steps $STEPS}"
