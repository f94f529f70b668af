"""The runners of life cycles."""

import logging

import pytest

from python_package import import_package
from servers import PROGRAM
from shifted_clock import library

from .deployment import OneNode, OneNodeWithKafka, ThreeNodes
from .runner import Runner
from .soak import IGNORED


@pytest.fixture(autouse=True)
def prepared(caplog):
    """Builds what the threads share. The client would log each late event."""
    import_package()
    library()
    caplog.set_level(logging.ERROR, "featuregrid")


@pytest.fixture
def one_node(servers):
    return Runner(lambda: OneNode(servers.path("cycle"), PROGRAM), IGNORED)


@pytest.fixture
def kafka_node(servers, kafka):
    return Runner(lambda: OneNodeWithKafka(servers.path("cycle"), PROGRAM, kafka), IGNORED)


@pytest.fixture
def three_nodes(servers, kafka):
    s3 = servers.slow_s3()
    return Runner(lambda: ThreeNodes(servers.path("cycle"), PROGRAM, kafka, s3), IGNORED)
