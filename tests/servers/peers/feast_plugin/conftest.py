"""One node, Redis and repository that the tests share."""

import pytest
from python_feast import Shop
from servers import Servers


@pytest.fixture(scope="session")
def servers():
    with Servers() as servers:
        yield servers


@pytest.fixture(scope="session")
def shop(servers):
    return Shop(servers)
