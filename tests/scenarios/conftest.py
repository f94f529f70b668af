"""The fixtures of all scenarios, and what happens when a run is interrupted."""

import os
import re
import signal
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest

pytest.register_assert_rewrite("servers", "clusters", "kafka_topics", "past_payments", "schema_topics", "sink_grid")
pytest.register_assert_rewrite("shop_tables", "stored_history", "user_backlog", "explanations", "value_profiles")
pytest.register_assert_rewrite("stored_shop", "quick_start", "list_shop", "team_folders", "derived_shop")
pytest.register_assert_rewrite("changing_orders", "erasure_shop", "vector_paths", "two_topics")

from kubernetes_release import build_image  # noqa: E402
from python_package import import_package  # noqa: E402
from servers import LAST_RELEASE, PROGRAM, RELEASE_0_2, ROOT, Servers, run  # noqa: E402
from sink_grid import SinkGrid  # noqa: E402

SOAK_TIMEOUT_SECONDS = 6 * 3600
SERVERS = pytest.StashKey[Servers]()


@pytest.fixture
def servers(request):
    """A temporary folder, and the nodes and servers that the test starts in it."""
    with Servers() as servers:
        request.node.stash[SERVERS] = servers
        yield servers


@pytest.fixture
def kafka(servers):
    """A broker of the test's own, without topics."""
    return servers.kafka()


@pytest.fixture
def s3(servers):
    """An S3 server with the empty bucket `s3.url`. Its endpoint and credentials are in the environment."""
    return servers.s3()


@pytest.fixture
def redis(servers):
    return servers.redis()


@pytest.fixture
def grid(servers, kafka):
    return SinkGrid(servers, kafka)


@pytest.fixture
def package():
    """The Python package."""
    return import_package()


@pytest.fixture(scope="session")
def uv():
    installed = run("bash", "-c", '. "$0" && install_uv', ROOT / "protocol/python/environment")
    return Path(installed.stdout.strip()) / "bin/uv"


@pytest.fixture(scope="session")
def wheels(tmp_path_factory):
    """A folder with the pure wheel of the package, and the one that contains the program."""
    folder = tmp_path_factory.mktemp("wheels")
    run(ROOT / "protocol/python/build", PROGRAM, folder)
    return folder


@pytest.fixture(scope="session")
def released():
    """The program of the last release. The first use on a machine builds it."""
    return os.environ.get("RELEASED_PROGRAM") or run(ROOT / "tests/released", LAST_RELEASE).stdout.split()[-1]


@pytest.fixture(scope="session")
def release_0_2():
    """The program of release 0.2.0, for scenarios about an ability that it lacked."""
    return os.environ.get("RELEASE_0_2_PROGRAM") or run(ROOT / "tests/released", RELEASE_0_2).stdout.split()[-1]


@pytest.fixture(scope="session")
def image():
    """The archive of the program's image, which Kubernetes has loaded."""
    return build_image()


@pytest.fixture
def report(request):
    """`report(name=value)` shows a timing at the end of the run and in tests/bench. No test may judge one."""
    return lambda **figures: request.node.user_properties.extend(figures.items())


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help="only the scenarios of the gate")


def pytest_collection_modifyitems(config, items):
    if config.getoption("quick"):
        config.hook.pytest_deselected(items=[item for item in items if not item.get_closest_marker("quick")])
        items[:] = [item for item in items if item.get_closest_marker("quick")]
    for item in items:
        if item.get_closest_marker("soak"):
            item.add_marker(pytest.mark.timeout(SOAK_TIMEOUT_SECONDS, func_only=True))


def pytest_configure(config):
    # A background job of a shell starts with SIGINT ignored.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    # Every process of the run inherits TMPDIR, by which it is found at the end.
    folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
    tempfile.tempdir = os.environ["TMPDIR"] = folder.name
    config.add_cleanup(folder.cleanup)
    config.add_cleanup(lambda: kill_processes_with(f"TMPDIR={folder.name}"))


def kill_processes_with(variable):
    for environment in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):
            if variable.encode() in environment.read_bytes():
                os.kill(int(environment.parent.name), signal.SIGKILL)


def pytest_keyboard_interrupt():
    if test := os.environ.get("PYTEST_CURRENT_TEST"):
        print(f"\ninterrupted in {test}", flush=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    result = yield
    if result.skipped:
        result.outcome = "failed"
    if result.failed and SERVERS in item.stash:
        for node in item.stash[SERVERS].nodes:
            lines = node.log().splitlines()
            problems = [line for line in lines[:-5] if re.search("WARN|ERROR", line)]
            result.sections.append((f"log of {node.address}", "\n".join(problems[-10:] + lines[-5:])))
    return result


def pytest_terminal_summary(terminalreporter):
    for result in terminalreporter.stats.get("passed", []):
        if result.user_properties:
            figures = ", ".join(f"{name} {value}" for name, value in result.user_properties)
            terminalreporter.write_line(f"{result.head_line}: {figures}")
