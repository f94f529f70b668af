#!/usr/bin/env bash
# See what a cluster serves and why: the web console, `explain` and feature health.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" console "$@"
