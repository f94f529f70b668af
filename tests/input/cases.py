"""Records as topics hold them. Each folder of `cases` has events, a spine, the right values, and two definitions: `definitions.yaml`
as a user first writes it, whose values must stay those of the release, and `fixed.yaml`, which must compute the right ones."""

import difflib
import json
import re
import sys
from decimal import Decimal
from pathlib import Path

from servers import PROGRAM, featuregrid, released

CASES = Path(__file__).parent / "cases"
REASON = re.compile(r"events\.jsonl:\d+: .+ \((?:late|future|too_large|undecodable|no_timestamp|rejected): (\d+) of \d+ records\)")


def evaluate(case, definitions, program=PROGRAM):
    files = [case / definitions, "--events", case / "events.jsonl", "--spine", case / "spine.jsonl"]
    done = featuregrid("eval", *files, program=program, check=False)
    return done, [json.loads(line, parse_float=Decimal) for line in done.stdout.splitlines()]


def is_right(case):
    done, rows = evaluate(case, "fixed.yaml")
    expected = json.loads((case / "expected.json").read_text(), parse_float=Decimal)
    got = [row["features"] | {"flags": {name: flags for name, flags in row["flags"].items() if flags}} for row in rows]
    return done.returncode == 0 and got == [{"flags": {}} | row for row in expected]


def changed_lines(case):
    before, after = ((case / name).read_text().splitlines() for name in ("definitions.yaml", "fixed.yaml"))
    edits = difflib.SequenceMatcher(None, before, after).get_opcodes()
    return sum(max(old_end - old, new_end - new) for kind, old, old_end, new, new_end in edits if kind != "equal")


def check(case, release):
    old, old_rows = evaluate(case, "definitions.yaml", release)
    new, new_rows = evaluate(case, "definitions.yaml")
    # Where the release found no entity, exit code 1 may replace its empty table.
    was_empty = all(status == "NOT_FOUND" for row in old_rows for status in row["status"].values())
    is_refused = was_empty and new.returncode == 1 and not new_rows and "events.jsonl:" in new.stderr
    not_taken = sum(int(re.search(rf"\b{counter} (\d+)", old.stderr)[1]) for counter in ("late", "dead_lettered"))
    result = {
        "wrong": int(not is_right(case)),
        "changed_since_release": int(old.returncode != 0 or not (new_rows == old_rows or is_refused)),
        "not_taken": not_taken,
        "unexplained": max(0, not_taken - sum(map(int, REASON.findall(new.stderr)))),
    }
    print(case.name, result, new.stderr, sep="\n", file=sys.stderr)
    return result


def main(prefix=""):
    cases = sorted(CASES.glob(f"{prefix}*"))
    release = released()
    results = [check(case, release) for case in cases]
    totals = {name: sum(result[name] for result in results) for name in results[0]}
    return {"cases": len(cases), "most_changed_lines": max(map(changed_lines, cases))} | totals
