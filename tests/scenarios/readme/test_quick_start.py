"""A new user follows the README's first screen and gets what it prints."""

import os
import re
import sys
from pathlib import Path

import pytest

from python_package import import_package
from quick_start import README, blocks, check_python_example, check_quick_start
from servers import PROGRAM, PUSH, ROOT, featuregrid, run


def test_readme_is_short_and_begins_with_the_two_commands():
    assert len(README.splitlines()) <= 130
    assert [line.split()[0] for line in blocks("sh")[0].splitlines()] == ["./.ci/demo", "./.ci/test"]


@pytest.mark.quick
def test_own_features_without_kafka_print_what_the_readme_shows(servers):
    (programs := servers.path("bin")).mkdir()
    (programs / "featuregrid").symlink_to(PROGRAM)
    check_quick_start(servers, programs)


@pytest.mark.quick
def test_python_example_prints_what_the_readme_shows(servers):
    packages = Path(import_package().__file__).parents[1]
    check_python_example(servers, sys.executable, PYTHONPATH=str(packages), FEATUREGRID_PROGRAM=PROGRAM)


def check_demo(servers, clone):
    root = servers.path("installed")
    output = run(clone / ".ci/demo", "--for", "3s", env={"CARGO_INSTALL_ROOT": str(root)}).stdout
    assert all(word in output for word in ("spend_1h", "purchases_24h", "freshness"))
    featuregrid("--version", program=root / "bin/featuregrid", cwd="/")


def test_demo_shows_features_and_the_tests_reuse_its_build(servers):
    check_demo(servers, ROOT)
    assert "Compiling featuregrid-server" not in run(ROOT / ".ci/cargo", "build", "--bins").stderr


def check_no_test_hooks(servers, installed):
    refused = featuregrid("demo", "--verify", "--plant", "tail_off_by_one", program=installed, check=False)
    assert refused.returncode != 0 and "--features plants" in refused.stderr
    node = servers.node("--definitions", PUSH, program=installed, env={"FEATUREGRID_CRASH_AT": "in_recovery:1"})
    assert node.ready().stop() == 0


@pytest.mark.soak
def test_both_commands_and_both_ways_to_install_work_in_a_fresh_clone(servers):
    os.environ.pop("CARGO_TARGET_DIR", None)
    run("git", "clone", "--quiet", ROOT, clone := servers.path("clone"))
    check_demo(servers, clone)
    assert re.search(r"\n\d+ passed, 0 failed\n$", run(clone / ".ci/test").stdout)
    for source in (["--path", clone / "node"], ["--git", f"file://{clone}", "featuregrid-node"]):
        root = servers.path("installed")
        folders = ["--root", root, "--target-dir", clone / "target"]
        run("cargo", "install", "--locked", *source, "--profile", "demo", *folders, cwd=clone)
        check_no_test_hooks(servers, root / "bin/featuregrid")
