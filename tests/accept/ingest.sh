#!/usr/bin/env bash
# What becomes of each record: late and bad records, push, backpressure, replay, and the digest of the state.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" ingest "$@"
