"""python SCENARIO [--program BIN] [--feast 0.64|0.69] ARG...: uses the Python package, and prints what it measured as JSON.

A scenario is the function `main(arguments)` of python_SCENARIO.py. Its arguments include `--program`.
"""

import argparse
import importlib
import json
import os
import sys
from importlib.metadata import version
from pathlib import Path

here = Path(__file__).resolve().parent
names = sorted(path.stem.removeprefix("python_") for path in here.glob("python_*.py") if "\ndef main(" in path.read_text())
parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
parser.add_argument("scenario", choices=names)
parser.add_argument("--program", default=os.environ.get("FEATUREGRID_PROGRAM", here.parents[2] / "target/debug/featuregrid"))
parser.add_argument("--feast", choices=["0.64", "0.69"], default="0.69")

if __name__ == "__main__":
    options, arguments = parser.parse_known_args()
    if not version("feast").startswith(f"{options.feast}."):
        sys.exit(f"Feast is {version('feast')}, not {options.feast}; start this program with tests/servers/peers/run")
    # Set before `servers` is imported, which reads it.
    program = os.environ["FEATUREGRID_PROGRAM"] = os.path.abspath(options.program)
    print(json.dumps(importlib.import_module(f"python_{options.scenario}").main(["--program", program, *arguments])))
