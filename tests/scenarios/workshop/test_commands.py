"""What .ci/demo and .ci/test ask of cargo and print, in a copy of the scripts with stubs for all programs."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from servers import ROOT, run, until

# Logs its arguments. The commands that compile are silent while the file `hold` exists.
CARGO = """#!/bin/sh
[ "$1" != --version ] || exec echo cargo 9.99.0
echo "$* | ${OPENSSL_NO_VENDOR:-vendored} ${RUSTC_WORKSPACE_WRAPPER:-rustc}" >> "$COPY/cargo.log"
case $1 in build | install) while [ -e "$COPY/hold" ]; do sleep 0.1; done ;; esac
[ "$1" != test ] || echo "test result: ok. $(cat "$COPY/tests.count") passed; 0 failed; 0 ignored"
"""
# The stages of e8495e68.
FORMER_STAGES = (
    "setup format rules purity chart deny clippy docs build examples python feast sinks unit integration simulation"
)


class Copy:
    def __init__(self, servers):
        self.servers = servers
        self.root = servers.path("copy")
        shutil.copytree(ROOT / ".ci", self.root / ".ci")
        shutil.copy(ROOT / "rust-toolchain.toml", self.root)
        checks = [f".ci/{name}" for name in ("rules", "pages", "scripts", "purity")]
        clients = [f"protocol/{language}/test" for language in ("python", "go", "java")]
        for script in [*checks, *clients, "tests/servers/peers/run", "tests/scenarios/run"]:
            self.stub(script)
        self.stub(".ci/setup", 'echo "$*" > "$COPY/setup.log"')
        self.stub("bin/featuregrid")
        self.stub("bin/cargo").write_text(CARGO)
        (self.root / "tests.count").write_text("3")
        os.environ.pop("OPENSSL_NO_VENDOR", None)
        os.environ.update(
            COPY=str(self.root), CARGO_INSTALL_ROOT=str(self.root), PATH=f"{self.root}/bin:{os.environ['PATH']}"
        )

    def stub(self, name, commands=""):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{commands}\n")
        path.chmod(0o755)
        return path

    def run(self, script, *arguments, **options):
        return run(self.root / ".ci" / script, *arguments, **options)

    def start(self, script, *arguments):
        pipe = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return self.servers.spawn(self.root / ".ci" / script, *arguments, **pipe, start_new_session=True)

    def cargo_calls(self):
        return (self.root / "cargo.log").read_text().splitlines()


@pytest.fixture
def copy(servers):
    return Copy(servers)


def test_both_commands_print_their_step_and_progress_while_cargo_is_silent(copy):
    (copy.root / "hold").touch()
    commands = {"[2/3] build": copy.start("demo"), "[2/2] build": copy.start("test", "build")}
    for step, process in commands.items():
        lines = (line.rstrip() for line in process.stdout)
        assert step in lines
        for _ in range(2):
            assert re.fullmatch(rf"{re.escape(step)}: \d+:\d\d elapsed, no package or test done yet", next(lines))
    (copy.root / "hold").unlink()
    assert [process.wait() for process in commands.values()] == [0, 0]


def test_progress_counts_packages_and_tests(servers):
    def work_done(log):
        return run("bash", "-c", '. "$0" && work_done "$1"', ROOT / ".ci/progress", servers.write("log", log)).stdout

    assert work_done("   Compiling a v1\n   Compiling b v1\n") == "2 packages done\n"
    assert work_done("   Compiling a v1\ntest a::b ... ok\nkafka/test_a.py::test_b FAILED [ 50%]\n") == "2 tests done\n"


@pytest.mark.quick
def test_demo_installs_the_dev_profile_and_the_gate_lints_in_its_only_build(copy):
    copy.stub("bin/pkg-config")
    assert "cargo install --locked --path node" in copy.run("demo").stderr
    (install,) = copy.cargo_calls()
    assert re.fullmatch(r"install .*--profile dev --locked --features plants .*\| 1 .*/\.ci/compile", install)

    output = copy.run("run").stdout
    calls = copy.cargo_calls()[1:]
    assert {call.split()[0] for call in calls} == {"fmt", "deny", "build", "test"}
    assert not any("release" in call or "--profile" in call for call in calls)
    compiling = [call for call in calls if call.startswith(("build", "test"))]
    assert all(re.search(r"--workspace --locked --features plants.*\| 1 .*/\.ci/compile$", it) for it in compiling)
    for stage in copy.run("test", "--list").stdout.split():
        assert re.search(rf"^\[\d+/\d+\] {stage}$.*^{stage} +\d+ +\d+$", output, re.MULTILINE | re.DOTALL)
    assert re.search(r"\n\d+ passed, 0 failed\n$", output)


def test_full_tier_has_every_former_check_and_every_topic(copy):
    stages = set(copy.run("test", "--full", "--list").stdout.split())
    topics = {file.parent.name for file in ROOT.glob("tests/scenarios/*/test_*.py")}
    assert topics and stages >= {*FORMER_STAGES.split(), "features", *topics}
    copy.run("test", "--full", "docs", "features")
    assert [call.split()[0] for call in copy.cargo_calls()] == ["doc", "check", "check"]


def test_setup_gets_only_the_parts_of_the_chosen_stages(copy):
    copy.run("test", "integration")
    assert (copy.root / "setup.log").read_text() == "build kafka lints s3\n"


def test_quick_tier_needs_no_spark_feast_go_or_helm(copy):
    output = copy.run("test", "--quick").stdout
    assert (copy.root / "setup.log").read_text() == "build kafka lints scenarios scripts\n"
    assert {"clippy", "unit", "cluster"} <= set(re.findall(r"^\[\d+/\d+\] (\w+)$", output, re.MULTILINE))
    assert copy.run("test", "--quick", "--full", check=False).returncode == 2


def test_one_crate_is_tested_without_the_workspace(copy):
    copy.run("cargo", "test", "-p", "featuregrid-protocol")
    assert "--workspace" not in copy.cargo_calls()[0]


def test_only_a_crate_that_was_built_before_is_compiled_incrementally(copy):
    def flags(ci=""):
        arguments = ["rustc", "--out-dir", copy.root / "debug/build/a/1/out", "-C", "extra-filename=-1"]
        return copy.run("compile", *arguments, env={"CARGO_CRATE_NAME": "a", "CI": ci}).stdout

    copy.stub("bin/clippy-driver", 'echo "$*"')
    assert "incremental=" not in flags()
    copy.stub("debug/build/a/1/out/a-1.d")
    assert "incremental=" in flags() and "incremental=" not in flags(ci="true")


def test_topics_run_side_by_side_with_more_jobs(copy):
    # The first topic ends only after the second one has begun.
    copy.stub("tests/scenarios/run", 'touch "$COPY/$1"; until [ -e "$COPY/input" ]; do sleep 0.1; done')
    assert copy.run("test", "windows", "input", env={"TEST_JOBS": "2"}).stdout.endswith("4 passed, 0 failed\n")


def test_setup_installs_no_package_with_a_service(copy):
    shutil.copy(ROOT / ".ci/setup", copy.root / ".ci")
    for name in ("bash", "dirname", "env", "git", "sed", "rm", "mkdir", "ln", "touch"):
        (copy.root / "bin" / name).symlink_to(shutil.which(name))
    install = 'ln -s id "$COPY/bin/redis-check-rdb"'
    copy.stub("bin/apt-get", f'echo "$*"; case $* in *download*) touch a.deb ;; *install*) {install} ;; esac')
    for name, commands in {"id": "echo 0", "apt-cache": "", "dpkg-deb": ""}.items():
        copy.stub(f"bin/{name}", commands)

    env = {"PATH": str(copy.root / "bin"), "XDG_CACHE_HOME": str(copy.root)}
    calls = copy.run("setup", "prometheus", "redis", env=env).stderr
    assert re.findall(r" (install|download) (.*)", calls) == [("install", "redis-tools"), ("download", "prometheus")]
    assert set(os.listdir(copy.root / "featuregrid/tools/bin")) == {"prometheus", "promtool", "redis-server"}


def test_finding_of_clippy_fails_its_stage_but_not_the_build(copy):
    copy.stub("bin/cargo", "echo 'warning: unused variable'")
    done = copy.run("test", "clippy", check=False)
    assert done.returncode == 1 and done.stdout.endswith("failed: clippy\n2 passed, 1 failed\n")


def test_unknown_stage_exits_with_2_and_lists_the_stages(copy):
    done = copy.run("test", "unit", "docs", check=False)
    assert done.returncode == 2 and "no stage 'docs'" in done.stderr
    assert "integration" in done.stderr and "--full adds: docs" in done.stderr


def test_stage_in_which_no_test_runs_fails(copy):
    (copy.root / "tests.count").write_text("0")
    done = copy.run("test", "integration", check=False)
    assert done.returncode == 1 and "no test ran" in done.stdout


def test_build_uses_the_vendored_openssl_without_headers_and_root(copy):
    shutil.copy(ROOT / ".ci/setup", copy.root / ".ci")
    for name, commands in {"pkg-config": "exit 1", "sudo": "exit 1", "id": "echo 1000", "apt-get": "exit 1"}.items():
        copy.stub(f"bin/{name}", commands)
    assert re.search("vendored OpenSSL.* longer", copy.run("demo").stderr)
    assert "| vendored " in copy.cargo_calls()[0]


@pytest.mark.parametrize("stop", [os.killpg, os.kill], ids=["ctrl_c", "timeout"])
def test_interrupt_stops_detached_servers_and_names_the_stage_and_the_test(copy, stop):
    server = "setsid sh -c 'echo $$ > $COPY/server.pid; exec sleep 9999' > /dev/null 2>&1 &"
    copy.stub("tests/scenarios/run", f"trap 'echo interrupted in test_a; exit 2' TERM\n{server}\nwait")
    process = copy.start("test", "store")
    file = copy.root / "server.pid"
    pid = until("the server runs", lambda: file.exists() and file.read_text().strip())
    stop(process.pid, signal.SIGINT if stop is os.killpg else signal.SIGTERM)
    output = process.communicate()[0]
    assert process.returncode == 1 and "interrupted in test_a" in output
    assert output.endswith("failed: interrupted in store\n2 passed, 1 failed\n")
    until("the server has ended", lambda: not Path(f"/proc/{pid}/cwd").exists())
    assert copy.run("test", "build").stdout.endswith("2 passed, 0 failed\n")


@pytest.mark.parametrize("code", [0, 1])
def test_early_stage_has_its_result_after_the_shell_has_forgotten_its_process(copy, code):
    # Bash forgets a job when another child gets its process id. `disown` has the same effect.
    with (copy.root / ".ci/progress").open("a") as progress:
        progress.write('begin_step() { [ "$3" != simulation ] || disown -a; }\n')
    copy.stub("tests/scenarios/run", f"exit {code}")
    done = copy.run("test", "integration", "simulation", check=False)
    assert done.stdout.endswith(f"{6 - code} passed, {code} failed\n")
