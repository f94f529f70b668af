#!/usr/bin/env bash
# Fields, record formats, schema registries, several rows in a record, and files.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" input "$@"
