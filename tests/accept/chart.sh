#!/usr/bin/env bash
# The Helm chart and its alerts, without a cluster.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" chart "$@"
