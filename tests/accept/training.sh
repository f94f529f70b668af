#!/usr/bin/env bash
# Training sets that repeat served values.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" training "$@"
