#!/usr/bin/env bash
# The manual: the book, its tutorial and its generated pages, and the checks that keep them true.
# Arguments go to pytest, for example `-k NAME` or `--quick`.
exec "$(dirname "${BASH_SOURCE[0]}")/../scenarios/run" manual "$@"
