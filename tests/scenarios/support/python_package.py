"""The Python package of this tree: without an installation, or in an environment of its own."""

import functools
import shutil
import sys
import tempfile
from pathlib import Path

from servers import ROOT, featuregrid, run


@functools.cache
def import_package():
    # The package imports modules when they are first used, so its folder lasts as long as the run.
    folder = Path(tempfile.mkdtemp())
    package = shutil.copytree(ROOT / "protocol/python/src/featuregrid", folder / "featuregrid")
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT}/protocol/proto", "--include_imports"]
    files = ROOT.glob("protocol/proto/featuregrid/v1/*.proto")
    run(*protoc, f"--descriptor_set_out={package}/descriptors.binpb", *files)
    (metadata := folder / "featuregrid.dist-info").mkdir()
    (metadata / "METADATA").write_text(f"Name: featuregrid\nVersion: {featuregrid('--version').stdout.split()[1]}\n")
    sys.path.insert(0, str(folder))
    return __import__("featuregrid")


def released_package(servers, commit="e8495e68"):
    """The environment in which Python imports the package of this commit."""
    (tree := servers.path("release")).mkdir()
    run("sh", "-c", 'git -C "$0" archive "$2" protocol | tar -x -C "$1"', ROOT, tree, commit)
    source = tree / "protocol/python/src"
    output = f"--descriptor_set_out={source}/featuregrid/descriptors.binpb"
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{tree}/protocol/proto", "--include_imports", output]
    run(*protoc, *tree.glob("protocol/proto/featuregrid/v1/*.proto"))
    return {"PYTHONPATH": str(source)}


def oldest_python():
    """The oldest Python that the package supports."""
    script = '. "$0" && use_python 3.10 && command -v python3'
    return run("bash", "-c", script, ROOT / "protocol/python/environment").stdout.strip()


def environment(servers, uv, *requirements, python=sys.executable):
    """The folder of the programs of a new virtual environment."""
    folder = servers.path("environment")
    run(uv, "venv", "--quiet", "--python", python, folder)
    run(uv, "pip", "install", "--quiet", "--python", folder, *requirements)
    return folder / "bin"
