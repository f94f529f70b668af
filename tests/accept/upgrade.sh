#!/usr/bin/env bash
# Stored state, values and nodes of 02b0c23. The first run builds that commit.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" upgrade "$@"
