"""A new user follows the README's first screen and gets what it prints."""

import os
import re
import shutil

import pytest

from servers import PROGRAM, PUSH, ROOT, featuregrid, free_address, run

README = (ROOT / "README.md").read_text()


def blocks(language):
    section = README.split("\n## Quick start\n")[1].split("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)


def plain(text):
    """Without the times and ages that differ between runs."""
    text = re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME", text)
    return [line.split() for line in re.sub(r"\b\d+(\.\d+)? ?(ns|us|ms|s|m)\b", "AGE", text).splitlines()]


def test_readme_is_short_and_begins_with_the_two_commands():
    assert len(README.splitlines()) <= 130
    assert [line.split()[0] for line in blocks("sh")[0].splitlines()] == ["./.ci/demo", "./.ci/test"]


@pytest.mark.quick
def test_own_features_without_kafka_print_what_the_readme_shows(servers):
    (servers.folder / "definitions.yaml").write_text(blocks("yaml")[0])
    (programs := servers.path("bin")).mkdir()
    (programs / "featuregrid").symlink_to(PROGRAM)
    # The commands are those of the page, with free ports in place of the default ones.
    address = free_address()
    commands = blocks("sh")[1].replace(" serve ", f" serve --listen {address} --feast off --metrics off ")
    commands = re.sub(r"featuregrid (push|get) ", rf"featuregrid \1 --address {address} ", commands)
    script = f"trap 'kill %1; wait' EXIT\n{commands}"
    done = run("bash", "-euc", script, cwd=servers.folder, env={"PATH": f"{programs}:{os.environ['PATH']}"})
    assert plain(done.stdout) == plain(blocks("text")[0])


@pytest.mark.quick
def test_init_prints_what_the_readme_shows(servers):
    command, shown, _ = blocks("console")[0].splitlines()
    (servers.folder / "docs").symlink_to(ROOT / "docs")
    assert featuregrid(*command.split()[2:], cwd=servers.folder).stdout.splitlines()[0] == shown
    featuregrid("validate", servers.folder / "definitions.yaml")


def check_demo(servers, clone):
    """Returns the installed program."""
    root = servers.path("installed")
    output = run(clone / ".ci/demo", "--for", "3s", env={"CARGO_INSTALL_ROOT": str(root)}).stdout
    assert all(word in output for word in ("spend_1h", "purchases_24h", "freshness"))
    featuregrid("--version", program=root / "bin/featuregrid", cwd="/")
    return root / "bin/featuregrid"


def test_demo_installs_a_program_without_mutations_and_shows_features(servers):
    # The installation replaces the debug binary, which later tests need.
    debug = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/featuregrid"
    if debug.exists():
        servers.callback(shutil.move, shutil.copy(debug, servers.path("debug")), debug)
        servers.callback(debug.unlink)
    installed = check_demo(servers, ROOT)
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
        featuregrid("--version", program=root / "bin/featuregrid")
