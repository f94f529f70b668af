#!/usr/bin/env bash
# The build and test loop itself: one build, progress, tiers, topics, measurements and their bad input. Run `.ci/test build` first.
# Arguments go to pytest, for example `-k NAME` or `--quick`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# These rules are here, because a scenario could not name the words.
! grep -rnE --exclude workshop.sh 'eval\(|stolen_percent|valgrind|--release' scenarios accept \
  || { echo 'workshop: scenarios evaluate no text, measure nothing and use the debug binary; see tests/bench'; exit 1; }
! awk 'FNR == 16 { print FILENAME }' accept/*.sh | grep -v workshop.sh \
  || { echo 'workshop: an acceptance script only calls pytest, in at most 15 lines'; exit 1; }

exec scenarios/run workshop "$@"
