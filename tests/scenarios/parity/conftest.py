"""The drivers of the Go and Java clients, which all scenarios of this topic share."""

import contextlib

import pytest

from client_drivers import LANGUAGES, Driver, driver_command
from servers import READ_DEADLINE_SECONDS
from vector_clients import DriverClient, PythonClient


@pytest.fixture(scope="session")
def drivers():
    with contextlib.ExitStack() as stack:
        yield {language: stack.enter_context(Driver(driver_command(language))) for language in LANGUAGES}


@pytest.fixture
def connect(servers, package, drivers):
    """`connect(node)` returns a client of that node for each language. The earlier clients of Go and Java end."""

    def clients_of(node):
        python = servers.enter_context(package.Client(node.address, decimals="exact", timeout=READ_DEADLINE_SECONDS))
        for driver in drivers.values():
            driver.connect(node)
        return {"python": PythonClient(package, python)} | {name: DriverClient(it) for name, it in drivers.items()}

    return clients_of
