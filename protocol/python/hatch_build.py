"""Build hook: compiles the proto files, and adds the program that FEATUREGRID_WHEEL_PROGRAM names."""

import os
import re
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class WheelHook(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        compile_descriptors(root.parent / "proto", root / "src/featuregrid/descriptors.binpb")
        build_data["extra_metadata"][str(root.parents[1] / "LICENSE")] = "LICENSE"
        if path := os.environ.get("FEATUREGRID_WHEEL_PROGRAM"):
            program = Path(path)
            check_release(program, self.metadata.version)
            build_data["shared_scripts"][path] = "featuregrid.exe" if os.name == "nt" else "featuregrid"
            build_data["pure_python"] = False
            build_data["tag"] = f"py3-none-{platform_tag(program)}"


def compile_descriptors(protos: Path, output: Path) -> None:
    options = [f"-I{protos}", "--include_imports", f"--descriptor_set_out={output}"]
    files = ["featuregrid/v1/admin.proto", "featuregrid/v1/tables.proto"]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *files], check=True)


def check_release(program: Path, release: str) -> None:
    found = subprocess.check_output([program, "--version"], text=True).strip()
    if found.split()[:2] != ["featuregrid", release]:
        raise ValueError(f"{program} is `{found}`, but the package is {release}; build both from one commit")


def platform_tag(program: Path) -> str:
    """The tag of this platform. On Linux, it names the newest glibc version whose symbols the program uses."""
    platform = re.sub(r"[-.]", "_", sysconfig.get_platform())
    minors = [int(minor) for minor in re.findall(rb"\0GLIBC_2\.(\d+)", program.read_bytes())]
    return platform.replace("linux", f"manylinux_2_{max(minors)}") if minors else platform
