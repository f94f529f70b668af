#!/usr/bin/env bash
# No silent wrong value: from records, registries, files, sinks, a damaged data folder or an upgrade.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" values "$@"
