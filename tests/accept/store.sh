#!/usr/bin/env bash
# The contract with the object store: conditional writes, throttling, sign-in and outages.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" store "$@"
