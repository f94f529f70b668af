"""Runs the tests of the Feast plugin in feast_plugin/. `--types` also runs mypy and pyright; other arguments go to pytest."""

import argparse
import os
import subprocess
import sys
from importlib.metadata import version

import pytest
from servers import ROOT

PACKAGE = ROOT / "protocol/python"
TESTS = ROOT / "tests/servers/peers/feast_plugin"


def check_types():
    mypy = ["mypy", "--cache-dir", f"{sys.prefix}/mypy", "--follow-imports=silent", *PACKAGE.glob("src/featuregrid/feast/*.py")]
    pyright = ["pyright", "--project", TESTS, "--pythonpath", sys.executable]
    # The sources are checked, not the installed wheel.
    env = os.environ | {"PYTHONPATH": "", "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}
    for command in (mypy, pyright):
        if code := subprocess.call([sys.executable, "-m", *command], cwd=PACKAGE, env=env):
            sys.exit(code)


def main(arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--program")
    parser.add_argument("--types", action="store_true")
    options, rest = parser.parse_known_args(arguments)
    if code := pytest.main([str(TESTS), "--quiet", "--disable-warnings", "-p", "no:cacheprovider", *rest]):
        sys.exit(code)
    if options.types:
        check_types()
    return {"feast": version("feast")}
