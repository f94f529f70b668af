"""The Python package of this tree, without an installation."""

import shutil
import sys

from servers import ROOT, run


def import_package(folder):
    if "featuregrid" in sys.modules:
        return sys.modules["featuregrid"]
    package = shutil.copytree(ROOT / "protocol/python/src/featuregrid", folder / "featuregrid")
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT}/protocol/proto", "--include_imports"]
    run(*protoc, f"--descriptor_set_out={package}/descriptors.binpb", "featuregrid/v1/admin.proto")
    sys.path.insert(0, str(folder))
    return __import__("featuregrid")
