"""The libraries of lakehouses, and a PostgreSQL server. As a script, it only installs the libraries."""

import functools
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from servers import ROOT, free_address, run, until


@functools.cache
def install():
    """The folder of the packages. They are kept apart from those of the other scenarios, because they are large."""
    requirements = ROOT / "tests/scenarios/requirements-lakehouses.txt"
    script = '. "$0" && prepare "$1" && echo "$environment"/lib/*/site-packages'
    return run("bash", "-c", script, ROOT / "protocol/python/environment", requirements).stdout.strip()


def start_postgres(servers):
    """Returns the URL of an empty database."""
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=shutil.which("initdb"))
    assert initdb, "PostgreSQL is missing: run .ci/setup lakehouses"
    programs = Path(initdb).resolve().parent
    # PostgreSQL refuses to run as root, and no other user can enter the folder of the test.
    folder = servers.enter_context(tempfile.TemporaryDirectory(dir="/tmp"))
    options = {"cwd": folder}
    if os.geteuid() == 0:
        shutil.chown(folder, "nobody")
        options["user"] = "nobody"
    run(
        programs / "initdb",
        "--no-sync",
        "--auth=trust",
        "--username=shop",
        "--encoding=UTF8",
        "--locale=C",
        "data",
        **options,
    )
    host, port = free_address().split(":")
    server = servers.spawn(
        programs / "postgres", "-D", "data", "-h", host, "-p", port, "-k", "", stderr=subprocess.DEVNULL, **options
    )
    servers.callback(server.wait)
    servers.callback(server.send_signal, signal.SIGQUIT)

    def is_ready():
        assert server.poll() is None, "PostgreSQL has ended"
        return run(programs / "pg_isready", "-h", host, "-p", port, check=False).returncode == 0

    until("PostgreSQL answers", is_ready)
    return f"postgresql://shop@{host}:{port}/postgres"


if __name__ == "__main__":
    install()
