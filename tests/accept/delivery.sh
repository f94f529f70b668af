#!/usr/bin/env bash
# What sinks deliver through kills, backlogs, changes and missing topics.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" delivery "$@"
