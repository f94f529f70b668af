#!/usr/bin/env bash
# The contract with Kafka: damaged logs, appends, access rules, sign-in, outages and restarts.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" kafka "$@"
