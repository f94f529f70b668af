"""A user installs with pip, outside of the repository."""

import os
import platform
import shutil
import sys
import time

import pytest

from quick_start import check_python_example, check_quick_start
from servers import PUSH, ROOT, featuregrid, run

FIRST_VALUE = """
import sys, time, featuregrid as fg
with fg.LocalNode(sys.argv[1]) as grid:
    event = {"id": 1, "user_id": "u1", "amount": 12.5, "ts": int(time.time()) * 1000}
    print(grid.push("payments", event, features="spend").after["total_1h"])
"""


@pytest.fixture
def scripts(servers):
    """The programs of an empty virtual environment, which come first in PATH."""
    run(sys.executable, "-m", "venv", folder := servers.path("environment"))
    for name in ("FEATUREGRID_PROGRAM", "PYTHONPATH"):
        os.environ.pop(name, None)
    os.environ["PATH"] = f"{folder}/bin:{os.environ['PATH']}"
    return folder / "bin"


def hide_rust():
    """Also hides a program that cargo has installed."""
    os.environ["PATH"] = ":".join(it for it in os.environ["PATH"].split(":") if not shutil.which("cargo", path=it))


def check_first_steps(servers, scripts, uv):
    featuregrid("demo", "--verify", "--deadline", "30s", program=scripts / "featuregrid", cwd=servers.folder)
    check_quick_start(servers, scripts)
    run(
        uv,
        "pip",
        "install",
        "--python",
        scripts / "python",
        "pyarrow",
        "pandas",
        "scikit-learn",
        "nbclient",
        "ipykernel",
    )
    check_python_example(servers, scripts / "python")
    run(scripts / "jupyter", "execute", shutil.copy(ROOT / "protocol/python/tour.ipynb", servers.folder))


def test_wheel_needs_no_rust(servers, scripts, dist, uv, report):
    hide_rust()
    began = time.monotonic()
    run(scripts / "pip", "install", *dist.glob(f"*_{platform.machine()}.whl"))
    assert run(scripts / "python", "-c", FIRST_VALUE, PUSH, cwd=servers.folder).stdout == "12.5\n"
    report(seconds_to_the_first_value=round(time.monotonic() - began, 1))
    check_first_steps(servers, scripts, uv)


@pytest.mark.timeout(4000)
def test_git_url_gives_client_and_program(servers, scripts, dist, uv):
    # A copy of the build of the tests saves the compilation of all dependencies.
    target = servers.path("target")
    shutil.copytree(
        dist.parent / "debug", target / "debug", symlinks=True, ignore=shutil.ignore_patterns("incremental")
    )
    env = {"CARGO_TARGET_DIR": str(target), "MATURIN_PEP517_ARGS": "--profile dev"}
    urls = [f"git+file://{ROOT}#subdirectory={folder}" for folder in ("protocol/python", "node")]
    run("bash", "-c", '. "$0" && build_c_quickly && "$@"', ROOT / ".ci/env", scripts / "pip", "install", *urls, env=env)
    check_first_steps(servers, scripts, uv)


def test_source_distribution_is_the_client_and_says_how_to_get_the_program(servers, scripts, dist):
    hide_rust()
    run(scripts / "pip", "install", *dist.glob("*[0-9].tar.gz"))
    said = run(scripts / "python", "-c", FIRST_VALUE, PUSH, cwd=servers.folder, check=False).stderr
    assert "ProgramNotFound" in said and "install the platform wheel" in said
