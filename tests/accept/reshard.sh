#!/usr/bin/env bash
# Restores of large ranges, and splits of the ranges of a running cluster.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" reshard "$@"
