#!/usr/bin/env bash
# The image and the chart on a real Kubernetes; docs/internals/tests.md says what it needs.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" kubernetes "$@"
