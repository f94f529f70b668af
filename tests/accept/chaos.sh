#!/usr/bin/env bash
# `chaos` with own definitions, and the sizes, shrinking and reports of the simulator.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" chaos "$@"
