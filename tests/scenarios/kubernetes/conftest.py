"""A release of the chart on the cluster of KUBECONFIG, whose pods reach this machine at HOST."""

import os
import shlex
import shutil
from pathlib import Path

import pytest

from kubernetes_release import IMAGE, Release
from servers import PROGRAM, ROOT, Servers, run


@pytest.fixture(scope="session")
def image():
    """The path of its archive. IMPORT is a command that loads it into the cluster."""
    missing = [it for it in ("helm", "kubectl", "buildah", "podman", "promtool", "prometheus") if not shutil.which(it)]
    missing += [it for it in ("KUBECONFIG", "HOST") if it not in os.environ]
    assert not missing, f"{', '.join(missing)} missing: see docs/internals/tests.md"
    archive = Path(run(ROOT / "chart/image/build", IMAGE, PROGRAM).stdout.split()[-1])
    if "IMPORT" in os.environ:
        run(*shlex.split(os.environ["IMPORT"]), archive)
    return archive


@pytest.fixture(scope="module")
def release(image):
    with Servers() as servers:
        yield Release(servers)
