"""The cases of tests/data/input/cases."""

import difflib
import json
from decimal import Decimal

import pytest

from input_cases import each_case, evaluate


@pytest.mark.quick
@each_case
def test_four_changed_lines_give_the_right_values(case):
    done, rows = evaluate(case, "fixed.yaml")
    assert done.returncode == 0, done.stderr
    expected = json.loads((case / "expected.json").read_text(), parse_float=Decimal)
    got = [row["features"] | {"flags": {name: flags for name, flags in row["flags"].items() if flags}} for row in rows]
    assert got == [{"flags": {}} | row for row in expected]

    before, after = ((case / name).read_text().splitlines() for name in ("definitions.yaml", "fixed.yaml"))
    edits = difflib.SequenceMatcher(None, before, after).get_opcodes()
    assert sum(max(old_end - old, new_end - new) for kind, old, old_end, new, new_end in edits if kind != "equal") <= 4
