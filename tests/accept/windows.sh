#!/usr/bin/env bash
# The values and the memory of windows and operators.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" windows "$@"
