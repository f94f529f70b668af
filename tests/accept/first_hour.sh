#!/usr/bin/env bash
# From a file or a topic to a served model: `init`, missing entities, nulls, summaries and definitions from Python.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" first_hour "$@"
