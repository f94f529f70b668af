#!/usr/bin/env bash
# The Python package: installation, versions of protobuf, failover and frames.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" python "$@"
