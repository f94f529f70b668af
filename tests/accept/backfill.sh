#!/usr/bin/env bash
# A feature is complete when it first answers: backfills, imports, very late events and new sources.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" backfill "$@"
