"""Records as topics hold them.

Each folder of tests/data/input/cases has events, a spine, the right values, and two definitions: `definitions.yaml` as a user
first writes it, whose values must stay those of the last release, and `fixed.yaml`, which must compute the right ones.
"""

import json
from decimal import Decimal

import pytest

from servers import PROGRAM, ROOT, featuregrid

CASES = ROOT / "tests/data/input/cases"
each_case = pytest.mark.parametrize("case", sorted(CASES.iterdir()), ids=lambda case: case.name)


def evaluate(case, definitions, program=PROGRAM):
    files = [case / definitions, "--events", case / "events.jsonl", "--spine", case / "spine.jsonl"]
    done = featuregrid("eval", *files, program=program, check=False)
    return done, [json.loads(line, parse_float=Decimal) for line in done.stdout.splitlines()]
