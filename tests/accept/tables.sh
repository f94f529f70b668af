#!/usr/bin/env bash
# Several topics in one read: joined views.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" tables "$@"
