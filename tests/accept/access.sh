#!/usr/bin/env bash
# Who may do what: credentials, roles, limits, the audit log, and secrets that change without a restart.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" access "$@"
