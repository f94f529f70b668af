"""The program `featuregrid-feast`. It is outside of `featuregrid.feast`, so that it can start without Feast."""

import argparse
import re
import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from .errors import Error


def main(arguments: Sequence[str] | None = None) -> int:
    options = _parser().parse_args(arguments)
    try:
        if find_spec("feast") is None:
            raise Error("Feast is not installed; install this package with its extra, as `featuregrid[feast]`")
        result = import_module("featuregrid.feast.importing").translate(options.repo, dict(options.decimals))
    except Error as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    print(result.to_yaml(), end="")
    for view, note in result.notes:
        print(f"note: view `{view}`: {note}", file=sys.stderr)
    for view, reason in result.refused.items():
        print(f"error: view `{view}` is left out: {reason}", file=sys.stderr)
    return 1 if result.refused else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="featuregrid feast")
    summary = "Print definitions for the StreamFeatureViews of a Feast registry"
    command = parser.add_subparsers(dest="command", required=True).add_parser(
        "import", help=summary, description=summary, epilog="The exit code is 1 if a view cannot be translated."
    )
    command.add_argument("repo", metavar="REPO", type=Path, help="the folder with feature_store.yaml")
    command.add_argument(
        "--decimals",
        metavar="COLUMN=DIGITS",
        type=_column_digits,
        action="append",
        default=[],
        help="digits after the point of a float or double column; can be repeated",
    )
    return parser


def _column_digits(text: str) -> tuple[str, int]:
    match = re.fullmatch(r"(.+)=(\d|1[0-8])", text)
    if match is None:
        raise argparse.ArgumentTypeError(f"`{text}` is not a column with 0 to 18 digits, such as amount=2")
    return match[1], int(match[2])
