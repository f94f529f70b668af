"""One node that tests share. Each test uses keys of its own."""

from collections.abc import Iterator

import pytest
from harness import DEFINITIONS, PATIENCE, serve

import featuregrid as fg


@pytest.fixture(scope="session")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with serve(DEFINITIONS, tmp_path_factory.mktemp("node")) as address:
        yield address


@pytest.fixture
def grid(address: str) -> Iterator[fg.Client]:
    with fg.Client(address, timeout=PATIENCE) as client:
        yield client
