#!/usr/bin/env bash
# Mistakes of operators and the memory of nodes, also on a real Kubernetes; docs/internals/tests.md says what it needs.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" operations "$@"
