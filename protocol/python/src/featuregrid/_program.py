"""Finds and runs the `featuregrid` program."""

import json
import os
import shutil
import subprocess
import sysconfig
from importlib import metadata
from typing import Any

from ._diagnostics import log
from .errors import ProgramFailed, ProgramNotFound

_ADVICE = "install the platform wheel, run `cargo install --path node` in a clone, or set FEATUREGRID_PROGRAM"


def find_program() -> str:
    if configured := os.environ.get("FEATUREGRID_PROGRAM"):
        program = shutil.which(configured)
        problem = f"FEATUREGRID_PROGRAM is {configured}, which is not an executable file; correct or unset it"
    else:
        program = shutil.which("featuregrid", path=sysconfig.get_path("scripts")) or shutil.which("featuregrid")
        problem = f"the program `featuregrid` is neither beside this Python nor in PATH; {_ADVICE}"
    if program is None:
        raise ProgramNotFound(problem)
    # Another release could compute other values.
    release = metadata.version("featuregrid")
    found = _execute(program, "--version").stdout.strip()
    if found.split()[:2] != ["featuregrid", release]:
        raise ProgramNotFound(f"{program} is `{found}`, but the package is {release}; {_ADVICE}")
    return program


def run_program(command: str, *arguments: str) -> dict[str, Any]:
    """Returns the command's JSON report. A report of mistakes in definitions is returned too."""
    process = _execute(find_program(), command, *arguments)
    try:
        report: dict[str, Any] = json.loads(process.stdout)
    except ValueError:
        report = {}
    if report and (process.returncode == 0 or "mistakes" in report):
        for line in process.stderr.splitlines():
            log.info("%s", line)
        return report
    if process.returncode < 0:
        raise ProgramFailed(f"`featuregrid {command}` ended by signal {-process.returncode}; check for lack of memory")
    raise ProgramFailed(f"`featuregrid {command}` failed: {process.stderr.strip().removeprefix('error: ')}")


def _execute(*command: str) -> subprocess.CompletedProcess[str]:
    pipe = subprocess.PIPE
    try:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, encoding="utf-8")
    except OSError as error:
        raise ProgramNotFound(f"cannot start {command[0]}: {error.strerror}; {_ADVICE}") from error
    with process:
        try:
            stdout, stderr = process.communicate()
        finally:
            # After an interrupt, the program must have ended before its folder is removed.
            process.kill()
            process.wait()
    return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)
