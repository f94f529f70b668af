"""The packages that `.ci/release` has built."""

import os
import tarfile

import pytest

from servers import ROOT


@pytest.fixture(scope="session")
def dist():
    folder = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "dist"
    assert folder.exists(), "run .ci/release first"
    return folder


@pytest.fixture(scope="session")
def programs(dist, tmp_path_factory):
    """Those of the archives, by processor."""
    folder = tmp_path_factory.mktemp("archives")
    for archive in dist.glob("*-linux.tar.gz"):
        with tarfile.open(archive) as opened:
            opened.extractall(folder, filter="data")
    return {it.name.split("-")[-2]: it / "featuregrid" for it in folder.iterdir()}
