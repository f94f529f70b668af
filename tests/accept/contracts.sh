#!/usr/bin/env bash
# Acceptance of the contracts with Kafka, S3, Kubernetes, Feast and the previous release.
#
# Runs from a fresh clone: `tests/accept/contracts.sh`. STEPS and FEATUREGRID_PROGRAM: see `checks`. Step 8 continues in deploy.sh.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"
export AWS_EC2_METADATA_DISABLED=true
program
run=tests/contracts/run

if selected 1 "the 29 findings"; then
  expect 'findings == 29 and differing == 0' $run
fi
if selected 2 "dead letters while the brokers are down for 10 minutes, with kill -9"; then
  expect 'records == 250000 and bad == 5000 and outage_seconds >= 600 and reads > 0 and failed_reads == missing == differing == 0' $run outage
fi
if selected 3 "50 broker restarts and fatal producer errors under load"; then
  expect 'restarts == 50 and fatal_errors > 0 and differing == ended == 0' $run restarts
fi
if selected 4 "OAUTHBEARER with tokens of 60 s, and the IAM token"; then
  expect 'seconds >= 300 and 0 < token_requests <= 10 and differing == 0 and iam_equal' $run sign_in
fi
if selected 5 "upgrade from 02b0c23"; then
  expect 'reads > 0 and failed == differing == 0 and old_release_refused' tests/accept/upgrade.sh
fi
if selected 6 "definitions survive a restart; dead letters return to their partitions"; then
  expect 'differing == 0 and warnings == 1 and edit_applied and edit_back_applied' $run definitions
  expect 'replayed == 100 and partitions == 4 and misplaced == 0' $run replay
fi
if selected 7 "a training set of the last minute"; then
  expect 'rows == 240 and refused and differing == 0' $run training
fi
if selected 8 "the network policy admits the jobs of the release"; then
  expect 'jobs_admitted == 2 and wrong == 0' tests/peers/run chart
fi
if selected 9 "an unreachable trace collector; an empty list in Feast"; then
  expect 'serving and collector_named' $run collector
  expect 'rows > 1 and differing == 0' $run feast
fi
if selected 10 "a log that was cut and refilled"; then
  expect 'halted == "truncated" and other_partitions_read' $run truncation
fi
if selected 11 "speed"; then
  tests/accept/speed "$fg"
fi

printf '\ncontracts: every check held%s\n' "${STEPS:+ in steps $STEPS}"
