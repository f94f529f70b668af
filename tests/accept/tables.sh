#!/usr/bin/env bash
# Profiles, exports, embeddings and several topics in one read: tables and joined views.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" tables "$@"
