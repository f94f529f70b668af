#!/usr/bin/env bash
# Training sets on Spark, and with little memory on one machine. SPARK=oldest or SPARK=connect selects another Spark.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" spark "$@"
