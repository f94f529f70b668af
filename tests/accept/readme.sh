#!/usr/bin/env bash
# The commands of the README's first screen.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" readme "$@"
