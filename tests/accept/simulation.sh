#!/usr/bin/env bash
# The deterministic simulator, the model of ownership, mutations and golden files.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" simulation "$@"
