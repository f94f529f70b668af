"""A PostgreSQL server on loopback."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from servers import free_address, run, until


class Postgres:
    """An empty database at `url`. Call it with SQL, for the cells of each row: `database("SELECT 1")`."""

    def __init__(self, servers, *flags):
        initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=shutil.which("initdb"))
        assert initdb, "PostgreSQL is missing: run .ci/setup lakehouses, or .ci/setup debezium"
        self.programs = Path(initdb).resolve().parent
        self.host, self.port = free_address().split(":")
        self.url = f"postgresql://shop@{self.host}:{self.port}/postgres"
        # PostgreSQL refuses to run as root, and no other user can enter the folder of the test.
        folder = servers.enter_context(tempfile.TemporaryDirectory(dir="/tmp"))
        options = {"cwd": folder}
        if os.geteuid() == 0:
            shutil.chown(folder, "nobody")
            options["user"] = "nobody"
            # That user cannot enter root's tools folder either, into which .ci/setup unpacks the server.
            if self.programs.match("tools/postgresql/usr/lib/postgresql/*/bin"):
                prefix = self.programs.parents[3]
                copy = shutil.copytree(prefix, Path(folder, "usr"), symlinks=True)
                self.programs = copy / self.programs.relative_to(prefix)
        settings = ["--no-sync", "--auth=trust", "--username=shop", "--encoding=UTF8", "--locale=C"]
        run(self.programs / "initdb", *settings, "data", **options)
        command = [self.programs / "postgres", "-D", "data", "-h", self.host, "-p", self.port, "-k", "", *flags]
        self.process = servers.spawn(*command, stderr=subprocess.DEVNULL, **options)
        servers.callback(self.process.wait)
        servers.callback(self.process.send_signal, signal.SIGQUIT)
        until("PostgreSQL answers", self.is_ready)

    def is_ready(self):
        assert self.process.poll() is None, "PostgreSQL has ended"
        return run(self.programs / "pg_isready", "-h", self.host, "-p", self.port, check=False).returncode == 0

    def __call__(self, sql):
        flags = ["--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1"]
        printed = run(self.programs / "psql", *flags, self.url, input=sql).stdout
        return [line.split("|") for line in printed.splitlines()]
