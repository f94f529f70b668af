#!/usr/bin/env bash
# Acceptance of the upgrade from 02b0c23 under load. The last line is the result as JSON.
#
# Runs from a fresh clone: `tests/accept/upgrade.sh [EVENTS_PER_SECOND READS_PER_SECOND]`. FEATUREGRID_PROGRAM: see `checks`.
# The first run builds the release: see tests/released.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"
program

expect 'reads > 0 and compared > 0 and failed == differing == 0 and old_release_refused' tests/contracts/run upgrade "$@"
