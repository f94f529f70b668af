"""Finds and runs the `featuregrid` program."""

import json
import os
import re
import shutil
import subprocess
import sysconfig
import tempfile
from collections.abc import Callable, Mapping
from importlib import metadata
from typing import Any

from ._diagnostics import log, warn
from ._scratch import without_scratch_paths
from ._times import from_micros, to_micros
from .errors import DataWarning, DeprecatedWarning, IncompleteHistory, PermissionDenied, ProgramFailed, ProgramNotFound

JSON = "--output=json"
PROGRESS_LINES = ('{"progress"', '{"waiting"')
"""How the lines of `--progress json` begin."""

_ADVICE = (
    "install the platform wheel, with `pip install --force-reinstall`; "
    "or, with Rust, run `pip install ./node` or `cargo install --path node` in a clone; "
    "or set FEATUREGRID_PROGRAM to a program for this machine"
)
_ARGUMENTS = {
    "--wait 10m": "wait=600",
    "--incomplete allow": 'incomplete="allow"',
    "--known as-happened": 'known="as-happened"',
    "--zone UTC": 'zone="UTC"',
    "`--zone`": "`zone`",
    "--skip-invalid": "skip_invalid=True",
    "--skip": "`skip`",
    "--arrival-column applied_at": 'arrival_column="applied_at"',
    "--arrival-column": "`arrival_column`",
    "--allow-gap": "allow_gap=True",
    "--append": "append=True",
    "--labels-complete": "`labels_complete`",
    "--labels-until": "`labels_until`",
    "--spine-from": "`spine_from`",
    "add them with --events": "add them to `events`",
    "--from and --until": "`start` and `until`",
    "--from": "`start`",
    "--complete": "complete=True",
    "--trust-mirror": "trust_mirror=True",
    "--scan all": 'scan="all"',
    "`--view`": "`views`",
    "`--as-of-column`": "`as_of_column`",
    "`--key`": "`key`",
    "`--time`": "`time`",
}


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


def flags(**values: object) -> list[str]:
    """The flags of the program for those arguments that are set."""
    named = ((f"--{name.replace('_', '-')}", value) for name, value in values.items() if value)
    return [flag if value is True else f"{flag}={value}" for flag, value in named]


def _warn(message: str) -> None:
    warn(message, DeprecatedWarning if "` is deprecated: " in message else DataWarning)


def run_program(
    command: str,
    *arguments: str,
    on_line: Callable[[str], None] | None = None,
    environment: Mapping[str, str] | None = None,
    has_report: bool = True,
    on_warning: Callable[[str], None] = _warn,
    ends_gracefully: bool = False,
) -> dict[str, Any]:
    """Returns the command's JSON report. One of mistakes in definitions, or of a failed check, is returned too.

    With `ends_gracefully`, a `KeyboardInterrupt` waits for the program, and has its last message.
    """
    process = _execute(
        find_program(), command, *arguments, on_line=on_line, environment=environment, ends_gracefully=ends_gracefully
    )
    try:
        report: dict[str, Any] = json.loads(process.stdout)
    except ValueError:
        report = {}
    is_done = process.returncode == 0 and (report or not has_report)
    if is_done or report.keys() & {"mistakes", "check", "accounting"}:
        for line in process.stderr.splitlines():
            if line.startswith("warning: "):
                on_warning(line.removeprefix("warning: "))
        return report
    if report.get("error", {}).get("code") == "incomplete_history":
        raise _incomplete_history(report["error"])
    if process.returncode < 0:
        killed = ProgramFailed(
            f"`featuregrid {command}` ended by signal {-process.returncode}; check for lack of memory"
        )
        killed.reason = "killed"
        raise killed
    if report.get("error", {}).get("reason") == "permission_denied":
        raise PermissionDenied(process.stderr.strip())
    failure = ProgramFailed(f"`featuregrid {command}` failed: {process.stderr.strip().removeprefix('error: ')}")
    failure.reason = report.get("error", {}).get("reason")
    raise failure


def run_for_text(*arguments: str) -> subprocess.CompletedProcess[str]:
    """For a command without a JSON report. Its exit code is not checked."""
    return _execute(find_program(), *arguments)


def _in_python_terms(message: str) -> str:
    for flag, argument in _ARGUMENTS.items():
        message = re.sub(rf"{re.escape(flag)}(?![-\w])", argument, message)
    return without_scratch_paths(message)


def _incomplete_history(error: dict[str, Any]) -> IncompleteHistory:
    message = _in_python_terms(error["message"])
    until = error["complete_until"] and from_micros(to_micros(error["complete_until"], "complete_until"))
    return IncompleteHistory(message, error["rows"], until)


def _execute(
    *command: str,
    on_line: Callable[[str], None] | None = None,
    environment: Mapping[str, str] | None = None,
    ends_gracefully: bool = False,
) -> subprocess.CompletedProcess[str]:
    pipe = subprocess.PIPE
    messages = []
    with tempfile.TemporaryFile("w+", encoding="utf-8") as stdout:
        try:
            # Nothing is written to stdin. It closes if this process is killed, which `--end-with-stdin` waits for.
            process = subprocess.Popen(
                command, stdin=pipe, stdout=stdout, stderr=pipe, encoding="utf-8", env=environment
            )
        except OSError as error:
            raise ProgramNotFound(f"cannot start {command[0]}: {error.strerror}; {_ADVICE}") from error
        with process:
            try:
                for line in process.stderr or ():
                    if on_line:
                        on_line(line)
                    if not line.startswith(PROGRESS_LINES):
                        log.info("%s", line.rstrip())
                        messages.append(_in_python_terms(line))
                process.wait()
            except KeyboardInterrupt:
                if not ends_gracefully:
                    raise
                process.terminate()
                last = [line.strip() for line in process.stderr or () if not line.startswith(PROGRESS_LINES)][-1:]
                said = last if process.wait() else ["the call was completed before the interrupt"]
                raise KeyboardInterrupt(*map(_in_python_terms, said)) from None
            finally:
                # After an interrupt, the program must have ended before its folder is removed.
                process.kill()
                process.wait()
        stdout.seek(0)
        return subprocess.CompletedProcess(command, process.returncode, stdout.read(), "".join(messages))
