"""A node that belongs to this Python process, for notebooks and tests."""

import json
import math
import os
import subprocess
import weakref
from collections.abc import Mapping
from contextlib import ExitStack
from html import escape
from pathlib import Path
from typing import IO, Any

from . import _program
from ._backend import ClusterBackend
from ._credentials import Credentials
from ._definition_files import WrittenDefinitions
from ._definition_set import Variables, read
from ._diagnostics import log, warn
from ._local_inputs import Connections, connection_settings, write_tables
from ._nodes import NodePool
from ._progress import is_watched
from ._scratch import scratch_folder
from ._times import Duration, to_seconds
from ._values import Decimals, is_exact
from .client import Client
from .definitions import run_check
from .errors import Error, ProgramFailed

__all__ = ["LocalNode"]

_FREE_PORT = "127.0.0.1:0"
# Each range takes some writes to the disk at the start.
_RANGES = 8
_FRAME_LOAD_TIMEOUT = "1h"
# The node ends when its stdin closes. The shell then removes the folder, also if Python was killed.
_SUPERVISOR = '"$@"; rm -rf -- "$0"'
# The standard input of each node. A forked child would keep these pipes open after the end of this process.
_NODE_PIPES: weakref.WeakSet[IO[bytes]] = weakref.WeakSet()


class LocalNode(Client):
    """Starts a node with free ports and a temporary folder, and is its `Client`. It needs no Kafka.

    The node and its folder end with `close`, with the `with` block, or with this process.

    Attributes:
        address: HOST:PORT for other clients, and for `--address`.
        console: The URL of the web console.
        feast: The URL of Feast's HTTP API.
        store: The URL of the object store, from which `training_set` reads the event history.
    """

    def __init__(
        self,
        definitions: WrittenDefinitions,
        *,
        variables: Variables | None = None,
        tables: Mapping[str, Any] | None = None,
        connections: Connections | None = None,
        flags: Mapping[str, object] | None = None,
        timeout: Duration = 30,
        decimals: Decimals = "float",
    ) -> None:
        """Returns when the node answers. Otherwise it raises `DefinitionsError` or `ProgramFailed`.

        Args:
            definitions, variables: As in `Client.apply`.
            tables: The rows of tables with `files`, by name: frames, lists of dicts or Arrow streams. They take the
                place of the files, and are loaded when this returns.
            connections: Those of the other tables and of sinks, by name: a URL, a local folder, or a dict of settings
                such as `{"url": "redis://localhost", "password": ...}`.
            flags: Flags of `featuregrid serve`, such as `{"config": "grid.yaml"}`. Settings in the environment are
                ignored, because they may be those of a real cluster.
            timeout, decimals: As in `Client`.
        """
        self._timeout = to_seconds(timeout, "timeout")
        loaded = read(definitions, variables)
        views = run_check("validate", loaded)["views"]
        with ExitStack() as stack:
            folder = stack.enter_context(scratch_folder())
            files = loaded.write(folder / "definitions")
            (store := folder / "store").mkdir()
            values = {"definitions": files, "data": folder / "data", "store": store.as_uri(), "ranges": _RANGES}
            values |= {"listen": _FREE_PORT, "feast": _FREE_PORT, "console": _FREE_PORT, "metrics": "off"}
            values |= flags or {}
            named = write_tables(tables or {}, views, connections or {}, folder / "tables")
            settings = connection_settings(named, [] if "config" in values else views)
            self._process = _NodeProcess(folder, _program.flags(**values) + loaded.flags(), settings)
            stack.callback(self._process.stop)
            addresses = self._process.await_addresses()
            self.address: str = addresses["address"]
            self.console: str | None = addresses["console"] and f"http://{addresses['console']}"
            self.feast: str | None = addresses["feast"] and f"http://{addresses['feast']}"
            self.store = str(values["store"])
            nodes = NodePool([self.address], _NoCredentials(), False, self._client_name)
            self._backend = ClusterBackend(nodes, is_exact(decimals), is_shared=False)
            stack.callback(self._backend.close)
            for view in views:
                if view["files"] and view["files"]["connection"] in named:
                    self._await_table(view["name"], is_frame=view["name"] in (tables or {}))
            self._stop = weakref.finalize(self, stack.pop_all().close)
        log.info("%r", self)
        if self.console and is_watched():
            print(f"featuregrid: the console is at {self.console}")

    def _await_table(self, name: str, is_frame: bool) -> None:
        wait = _FRAME_LOAD_TIMEOUT if is_frame else f"{math.ceil(self._timeout)}s"
        try:
            self._backend.run_command(["tables", "sync"], [f"--wait={wait}", "--", name])
        except Error as error:
            if is_frame:
                raise
            # The caller may still write or correct the files.
            warn(str(error))

    def log(self) -> str:
        """Returns what the node has logged so far."""
        return self._process.log()

    def close(self) -> None:
        super().close()
        self._stop()

    def __repr__(self) -> str:
        return f"LocalNode(address={self.address!r}, console={self.console!r})"

    def _repr_html_(self) -> str:
        link = f', with its <a href="{escape(self.console)}" target="_blank">console</a>' if self.console else ""
        return f"A featuregrid node at <code>{escape(self.address)}</code>{link}"


class _NoCredentials(Credentials):
    def __init__(self) -> None:
        super().__init__(None, None, None, "", None)

    def environment(self) -> dict[str, str]:
        return _without_settings()


def _without_settings() -> dict[str, str]:
    return {
        name: it for name, it in os.environ.items() if not name.startswith("FEATUREGRID_") or name == "FEATUREGRID_LOG"
    }


class _NodeProcess:
    def __init__(self, folder: Path, flags: list[str], settings: Mapping[str, str]) -> None:
        command = ["/bin/sh", "-c", _SUPERVISOR, str(folder), _program.find_program(), "serve", "--child", *flags]
        self._parent = os.getpid()
        # An open file can still be read when the folder is gone.
        self._log = (folder / "log").open("ab+")
        self._last_log = ""
        # In a session of its own, the node survives the interrupt of a notebook's cell.
        pipe = subprocess.PIPE
        environment = {**_without_settings(), **settings}
        self._shell = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=self._log, env=environment, start_new_session=True
        )
        assert self._shell.stdin and self._shell.stdout
        self._output = self._shell.stdout
        _NODE_PIPES.add(self._shell.stdin)

    def await_addresses(self) -> dict[str, str]:
        if line := self._output.readline():
            return dict(json.loads(line))
        lines = [line for line in self.log().splitlines() if not _is_info(line)]
        raise ProgramFailed("`featuregrid serve` failed: " + "\n".join(lines).removeprefix("error: "))

    def log(self) -> str:
        if not self._log.closed:
            self._log.seek(0)
            self._last_log = self._log.read().decode(errors="replace")
        return self._last_log

    def stop(self) -> None:
        if os.getpid() != self._parent:
            return
        self._shell.communicate()
        self.log()
        self._log.close()


def _is_info(log_line: str) -> bool:
    try:
        entry = json.loads(log_line)
    except ValueError:
        return False
    return isinstance(entry, dict) and entry.get("level") == "INFO"


def _close_node_pipes() -> None:
    for pipe in _NODE_PIPES:
        pipe.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_node_pipes)
