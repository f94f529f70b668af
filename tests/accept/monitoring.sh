#!/usr/bin/env bash
# Metrics and traces.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" monitoring "$@"
