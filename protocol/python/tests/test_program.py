"""`validate`, `plan`, and how the program is found and ended."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from harness import DEFINITIONS, PATIENCE, PROGRAM, wait_until

import featuregrid as fg
from featuregrid._scratch import scratch_folder

TEXT = DEFINITIONS.read_text()


@pytest.fixture
def script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "program"
    path.touch(0o700)
    monkeypatch.setenv("FEATUREGRID_PROGRAM", str(path))
    return path


def test_all_forms_of_definitions_have_one_report(grid: fg.Client) -> None:
    for definitions in (str(DEFINITIONS), TEXT, yaml.safe_load(TEXT), grid):
        assert fg.validate(definitions) == fg.validate(DEFINITIONS)


def test_mistakes_have_line_and_column() -> None:
    with pytest.raises(fg.DefinitionsError, match="<text>:23:16: .*`summ`") as failed:
        fg.validate(TEXT.replace("sum:", "summ:"))
    assert failed.value.mistakes[0].line == 23


def test_plan_lists_changes_and_refuses_impossible_ones() -> None:
    assert fg.plan(TEXT, TEXT.replace("window: 1h", "window: 2h"))["changes"]
    with pytest.raises(fg.DefinitionsError, match="project"):
        fg.plan(TEXT, TEXT.replace("shop", "other"))


def test_other_release_and_missing_program_are_refused(script: Path) -> None:
    script.write_text("#!/bin/sh\necho featuregrid 0.0.1")
    with pytest.raises(fg.ProgramNotFound, match="`featuregrid 0.0.1`, but the package is"):
        fg.validate(TEXT)
    script.unlink()
    with pytest.raises(fg.ProgramNotFound, match="not an executable file"):
        fg.validate(TEXT)


def test_interrupt_ends_the_program_and_removes_its_files(script: Path) -> None:
    # The output exceeds the pipe's buffer, so the signal is sent only when Python is waiting for the program.
    script.write_text(f"""#!/bin/sh
[ "$1" = training-set ] || exec "{PROGRAM}" "$@"
echo $$ "$2" > "$0.started"
head -c 2000000 /dev/zero >&2
kill -INT $PPID
exec sleep {PATIENCE}
""")
    # Background jobs of a shell start with this signal ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with pytest.raises(KeyboardInterrupt):
        fg.evaluate(TEXT, [], [{"merchant_id": "m", "as_of": 0}])
    pid, file = script.with_suffix(".started").read_text().strip().split(maxsplit=1)
    assert not Path(file).parent.exists()
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid), 0)


def test_killed_python_ends_the_program_and_the_next_removes_its_files(
    script: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    script.write_text(f'#!/bin/sh\n"{PROGRAM}" "$@"\necho $? > "$0.$1"')
    # The store is empty, so the program waits.
    arguments = repr((TEXT, tmp_path.as_uri(), [{"merchant_id": "m", "as_of": 0}]))
    code = (
        f"import featuregrid, logging; logging.basicConfig(level=20); featuregrid.training_set(*{arguments}, wait=600)"
    )
    with subprocess.Popen([sys.executable, "-c", code], stderr=subprocess.PIPE, text=True) as python:
        assert any("waiting" in line for line in python.stderr or ())
        with scratch_folder() as own:
            (other,) = set(tmp_path.glob("*-scratch")) - {own}
        python.kill()
    exit_code = script.with_suffix(".training-set")
    wait_until(lambda: exit_code.exists() and exit_code.read_text() == "130\n")
    assert other.stat().st_mode & 0o777 == 0o700
    fg.validate(TEXT)
    assert not other.exists()
