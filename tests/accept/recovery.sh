#!/usr/bin/env bash
# Kills, snapshots, the event history, and definitions after a restart.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" recovery "$@"
