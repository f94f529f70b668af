"""A release of the chart on the cluster of KUBECONFIG, whose pods reach this machine at HOST."""

import pytest

from kubernetes_release import Release
from servers import Servers


@pytest.fixture(scope="module")
def release(image):
    with Servers() as servers:
        yield Release(servers)
