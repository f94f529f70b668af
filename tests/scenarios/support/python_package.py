"""The Python package of this tree, without an installation."""

import functools
import shutil
import sys
import tempfile
from pathlib import Path

from servers import ROOT, run


@functools.cache
def import_package():
    # The package imports modules when they are first used, so its folder lasts as long as the run.
    folder = Path(tempfile.mkdtemp())
    package = shutil.copytree(ROOT / "protocol/python/src/featuregrid", folder / "featuregrid")
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT}/protocol/proto", "--include_imports"]
    run(*protoc, f"--descriptor_set_out={package}/descriptors.binpb", "featuregrid/v1/admin.proto")
    sys.path.insert(0, str(folder))
    return __import__("featuregrid")
