#!/usr/bin/env bash
# The destinations and triggers of sinks: Kafka, Redis, HTTP, Parquet and models.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" sinks "$@"
