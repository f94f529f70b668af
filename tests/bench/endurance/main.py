"""Runs three nodes with default intervals on the real clock, with Kafka and the delaying S3 proxy.

The last release founds the cluster. Every ten minutes, an operator does one thing, beginning with a rolling upgrade.
The run passes if:

- every unflagged value equals an independent model, and no sink skips a record;
- at least 99.9 % of the reads succeed;
- memory, file descriptors, threads and store requests level off.

The program is a release build of this tree, or FEATUREGRID_PROGRAM. RELEASED_PROGRAM replaces the last release.
"""

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
FULL_MINUTES = 130


def main() -> int:
    parser = argparse.ArgumentParser(
        "tests/bench/endurance/run", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "--minutes",
        type=int,
        default=FULL_MINUTES,
        help="a shorter run has the same actions, but does not judge the use of resources",
    )
    parser.add_argument(
        "--output",
        type=Path,
        default=ROOT / "target/endurance",
        help="the folder for the result, the plot and the logs",
    )
    arguments = parser.parse_args()
    if arguments.minutes < 5:
        parser.error("--minutes must be at least 5")

    if "FEATUREGRID_PROGRAM" not in os.environ:
        subprocess.run(["cargo", "build", "--release", "--locked"], cwd=ROOT, check=True)
        target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
        os.environ["FEATUREGRID_PROGRAM"] = str(target / "release/featuregrid")

    # The support modules read FEATUREGRID_PROGRAM when they are imported.
    from endurance import endure

    arguments.output.mkdir(parents=True, exist_ok=True)
    result = endure(arguments.minutes, arguments.minutes >= FULL_MINUTES, arguments.output)
    (file := arguments.output / "result.json").write_text(json.dumps(result) + "\n")
    print(json.dumps({name: value for name, value in result.items() if name != "series"}, indent=1))
    subprocess.run(
        [ROOT / "tests/servers/peers/run", "endurance", file, arguments.output / "endurance.svg"], check=True
    )
    print("failed" if result["problems"] else "passed")
    return 1 if result["problems"] else 0


if __name__ == "__main__":
    sys.exit(main())
