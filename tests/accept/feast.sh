#!/usr/bin/env bash
# Feast's own client, the plugin, and the import of Feast's definitions.
# Arguments go to pytest, for example `-k NAME`, `--quick` or `-m soak`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" feast "$@"
