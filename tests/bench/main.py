"""Measures a release build of this tree, or FEATUREGRID_PROGRAM, beside a baseline, in one run.

Prints the median of each figure and the ratio of both. No timing changes the exit code: it is 1 only if the measured
program computes a wrong value, or none.
"""

import argparse
import os
import statistics
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import bill  # noqa: F401 (it adds its group)
import changes  # noqa: F401 (it adds its group)
import clients  # noqa: F401 (it adds its group)
import comparisons  # noqa: F401 (it adds its groups)
import derived  # noqa: F401 (it adds its group)
import freshness  # noqa: F401 (it adds its group)
import spark  # noqa: F401 (it adds its group)
from figures import GROUPS, Bench, check_values
from servers import ROOT, Servers


def baseline_program(name):
    if os.path.isfile(name):
        return os.path.abspath(name)
    built = subprocess.run([ROOT / "tests/released", name], stdout=subprocess.PIPE, text=True)
    if built.returncode:
        sys.exit(built.returncode)
    return built.stdout.split()[-1]


def measured_program():
    if program := os.environ.get("FEATUREGRID_PROGRAM"):
        return os.path.abspath(program)
    subprocess.run(["cargo", "build", "--release", "--locked"], cwd=ROOT, check=True)
    return str(ROOT / Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "release/featuregrid")


def measure(bench, name, baseline, pairs):
    """Prints the figures of a group. The sides take turns, so that a change of the machine's speed affects both."""
    group = GROUPS[name]
    sides = {"baseline": baseline, "measured": bench.program}
    results = defaultdict(lambda: defaultdict(list))
    for pair in range(1 if group.is_long else pairs):
        for side in sorted(sides, reverse=pair % 2 == 1):
            print(f"bench: {name}, {side}, run {pair + 1}", file=sys.stderr)
            try:
                for figure, value in group.figures(bench, sides[side]).items():
                    results[figure][side].append(value)
            except AssertionError as error:
                if side == "measured":
                    raise
                # An older commit may lack the command or the ability.
                print(f"bench: the baseline has no result: {str(error)[-300:].strip()}", file=sys.stderr)
                del sides[side]
    for figure, values in results.items():
        old, new = (statistics.median(values[side]) if values[side] else None for side in ("baseline", "measured"))
        ratio = f"{new / old:.2f}" if old and new is not None else ""
        print(f"| {name}: {figure} | {cell(old)} | {cell(new)} | {ratio} |", flush=True)


def cell(value):
    return "" if value is None else f"{value:,.0f}" if value >= 1000 else f"{value:.3g}"


def main():
    groups = "\n".join(f"  {name:13} {group.figures.__doc__}" for name, group in GROUPS.items())
    parser = argparse.ArgumentParser(
        "tests/bench/run",
        description=__doc__,
        epilog=f"groups:\n{groups}",
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("baseline", metavar="COMMIT", help="a commit, or the path of a program")
    parser.add_argument("groups", metavar="GROUP", nargs="*", help="only these; all take hours")
    parser.add_argument("--pairs", type=int, default=3, metavar="N", help="runs of each side in short groups (3)")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.groups if name not in GROUPS]:
        parser.error(f"there is no group '{unknown[0]}'; the groups are: {' '.join(GROUPS)}")
    baseline = baseline_program(arguments.baseline)
    with Servers() as servers:
        bench = Bench(servers, measured_program())
        try:
            check_values(bench)
            print(f"| figure | {arguments.baseline} | measured | ratio |\n|---|---|---|---|")
            for name in arguments.groups or GROUPS:
                measure(bench, name, baseline, arguments.pairs)
        except AssertionError as error:
            sys.exit(f"bench: {error}")


if __name__ == "__main__":
    main()
