"""Measures one release build on an idle machine, and writes the tables of docs/reference/benchmarks.md.

The program is the one that tests/released builds, or FEATUREGRID_PROGRAM with --commit. tests/bench/results.json keeps
the results of each part, and a later run skips those parts. Delete that file to measure another commit or machine.

The exit code is 1 if a part or the check has failed, and 2 if the run was refused.
"""

import argparse
import json
import os
import statistics
import sys
import time
import traceback
from typing import NoReturn

import machine
from figures import GROUPS, Bench
from main import baseline_program
from page_tables import PARTS, fill_page, tables_of
from servers import ROOT, Servers, run

PAGE = ROOT / "docs/reference/benchmarks.md"
RESULTS = ROOT / "tests/bench/results.json"
# Of short groups. Long ones repeat their measurements themselves, or run once.
RUNS = 3
# Of all cores. The kernel's own threads need a few percent.
BUSY_PERCENT = 10
IDLE_CHECK_SECONDS = 3
# PySpark's daemon ignores SIGCHLD. The kernel therefore discards the CPU time of its workers when they exit, and that
# time looks like other work.
PARTS_WITH_LOST_CPU_TIME = ("spark",)


def main() -> int:
    arguments = parse_arguments()
    results = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    if arguments.check:
        return check(results)
    commit = resolve(arguments.commit or next((it["commit"] for it in results.values()), "HEAD"))
    origin = {"commit": commit, "machine": machine.describe()}
    names = [it for it in arguments.parts or PARTS if it not in results or arguments.again or arguments.trial]
    if not arguments.trial:
        if names or arguments.commit:
            require_same_origin(results, origin)
        PAGE.write_text(fill_page(PAGE.read_text(), results))
    if not names:
        say("these parts have their results; --again replaces them")
        return 0
    program = baseline_program(os.environ.get("FEATUREGRID_PROGRAM") or commit)
    if not arguments.trial:
        require_idle_machine()
    machine.adopt_servers()
    failed = []
    for name in names:
        try:
            part = origin | measure(name, program, arguments.trial)
            print(*tables_of(name, part["figures"]).values(), sep="\n", flush=True)
        except Exception:
            traceback.print_exc()
            failed.append(name)
            continue
        if not arguments.trial:
            results[name] = part
            RESULTS.write_text(json.dumps(results, indent=1, ensure_ascii=False) + "\n")
            PAGE.write_text(fill_page(PAGE.read_text(), results))
    if failed:
        say(f"these parts have failed: {' '.join(failed)}")
    return 1 if failed else 0


def parse_arguments() -> argparse.Namespace:
    parts = "\n".join(f"  {name:10} {GROUPS[name].figures.__doc__}" for name in PARTS)
    parser = argparse.ArgumentParser(
        "tests/bench/page",
        description=__doc__,
        epilog=f"parts:\n{parts}",
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("parts", metavar="PART", nargs="*", help="only these")
    parser.add_argument("--commit", help="the commit to measure (that of the stored results, or else HEAD)")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--again", action="store_true", help="also measure parts that have results")
    mode.add_argument("--trial", action="store_true", help="run with tiny sizes, and store nothing")
    mode.add_argument("--check", action="store_true", help="only check that the page has the results of all parts")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.parts if name not in PARTS]:
        parser.error(f"there is no part '{unknown[0]}'; the parts are: {' '.join(PARTS)}")
    if (program := os.environ.get("FEATUREGRID_PROGRAM")) and not arguments.check:
        if not os.path.isfile(program):
            parser.error(f"FEATUREGRID_PROGRAM is {program}, which is no file")
        if not (arguments.commit or arguments.trial):
            parser.error("FEATUREGRID_PROGRAM is set: name the commit of that build with --commit")
    return arguments


def measure(name: str, program: str, is_trial: bool) -> dict:
    say(f"measuring {name}")
    group, sample, began = GROUPS[name], machine.CpuSample.take(), time.monotonic()
    with Servers() as servers:
        bench = Bench(servers, program, is_trial)
        runs = [group.figures(bench, program) for _ in range(1 if group.is_long or is_trial else RUNS)]
    seconds, shares = round(time.monotonic() - began), sample.shares_since()
    say(f"{name} took {seconds} s; other processes used {shares['others_percent']} % of the CPU")
    figures = {figure: round(statistics.median(it[figure] for it in runs), 6) for figure in runs[0]}
    return {"peers": bench.versions, "seconds": seconds, **shares, "figures": figures}


def check(results: dict) -> int:
    problems = []
    if missing := [name for name in PARTS if name not in results]:
        problems.append(f"parts have no results: run tests/bench/page {' '.join(missing)}")
    busy = [name for name, it in results.items() if it["others_percent"] > BUSY_PERCENT]
    if disturbed := [name for name in busy if name not in PARTS_WITH_LOST_CPU_TIME]:
        problems.append(f"parts ran beside other work: run tests/bench/page --again {' '.join(disturbed)}")
    if len({(it["commit"], it["machine"]) for it in results.values()}) > 1:
        problems.append(f"the results are of several commits or machines: delete {RESULTS}, and measure again")
    if fill_page(PAGE.read_text(), results) != PAGE.read_text():
        problems.append("the tables of the page differ from the results: run tests/bench/page")
    for problem in problems:
        say(problem)
    return 1 if problems else 0


def resolve(commit: str) -> str:
    done = run(ROOT / "tests/commit", commit, check=False)
    return refuse(done.stderr.strip()) if done.returncode else done.stdout.strip()


def require_same_origin(results: dict, origin: dict[str, str]) -> None:
    for part in results.values():
        for key, value in origin.items():
            if part[key] != value:
                refuse(f"the results are of the {key} {part[key]}, not {value}: delete {RESULTS} to replace them all")


def require_idle_machine() -> None:
    sample = machine.CpuSample.take()
    time.sleep(IDLE_CHECK_SECONDS)
    if (percent := sum(sample.shares_since().values())) > BUSY_PERCENT:
        refuse(
            f"the machine is busy: other processes and the host take {percent:.0f} % of its CPU; wait until it is idle"
        )


def say(message: str) -> None:
    print(f"page: {message}", file=sys.stderr)


def refuse(reason: str) -> NoReturn:
    say(reason)
    sys.exit(2)


if __name__ == "__main__":
    sys.exit(main())
