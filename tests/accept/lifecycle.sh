#!/usr/bin/env bash
# The past is right or flagged: generated sequences of a user's actions, compared with a model after each step.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`. docs/internals/tests.md describes the soak.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" lifecycle "$@"
