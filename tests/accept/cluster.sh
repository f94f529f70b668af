#!/usr/bin/env bash
# Nodes that join, leave, fail and are cut off, under load. The network partitions need root.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" cluster "$@"
