"""Feast 0.68 with `type: remote` reads a batch in which one user has an empty `last_n` and histogram."""

import sys

from servers import ROOT, json_lines, run


def main():
    # Feast has an environment of its own, and in this process the name `feast` means this file.
    done = run(ROOT / "tests/peers/run", "feast_lists")
    sys.stderr.write(done.stderr)
    return json_lines(done.stdout)[-1]
