"""Build hook: compiles the proto files, and adds the program that FEATUREGRID_WHEEL_PROGRAM names."""

import os
import platform
import re
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

MANYLINUX_LIBRARY = re.compile(r"ld-linux|lib(c|m|dl|rt|pthread|util|resolv|gcc_s)\.so")


class WheelHook(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        license_file = root / "LICENSE"
        # A source distribution has both files already.
        if not (root / "PKG-INFO").exists():
            compile_descriptors(root.parent / "proto", root / "src/featuregrid/descriptors.binpb")
            license_file = root.parents[1] / "LICENSE"
        if self.target_name == "sdist":
            build_data["force_include"][str(license_file)] = "LICENSE"
            return
        build_data["extra_metadata"][str(license_file)] = "LICENSE"
        if path := os.environ.get("FEATUREGRID_WHEEL_PROGRAM"):
            program = Path(path)
            if processor_of(program) in (None, platform.machine()):
                check_release(program, self.metadata.version)
            if notices := os.environ.get("FEATUREGRID_WHEEL_NOTICES"):
                build_data["extra_metadata"][notices] = Path(notices).name
            build_data["shared_scripts"][path] = "featuregrid.exe" if os.name == "nt" else "featuregrid"
            build_data["pure_python"] = False
            build_data["tag"] = f"py3-none-{platform_tag(program)}"


def compile_descriptors(protos: Path, output: Path) -> None:
    options = [f"-I{protos}", "--include_imports", f"--descriptor_set_out={output}"]
    files = [f"featuregrid/v1/{name}.proto" for name in ("activity", "admin", "tables")]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *files], check=True)


def check_release(program: Path, release: str) -> None:
    found = subprocess.check_output([program, "--version"], text=True).strip()
    if found.split()[:2] != ["featuregrid", release]:
        raise ValueError(f"{program} is `{found}`, but the package is {release}; build both from one commit")


def processor_of(program: Path) -> str | None:
    """From the header of ELF. None for another format or processor."""
    with program.open("rb") as file:
        header = file.read(20)
    return {b"\x3e\0": "x86_64", b"\xb7\0": "aarch64"}.get(header[18:]) if header.startswith(b"\x7fELF") else None


def platform_tag(program: Path) -> str:
    """manylinux, with the newest glibc that the program uses, unless it needs a library that a system may lack."""
    if not (processor := processor_of(program)):
        return re.sub(r"[-.]", "_", sysconfig.get_platform())
    needs = subprocess.check_output(["readelf", "--dynamic", "--version-info", program], text=True)
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", needs)
    minors = [int(minor) for minor in re.findall(r"GLIBC_2\.(\d+)", needs)]
    is_portable = minors and all(map(MANYLINUX_LIBRARY.match, libraries))
    return f"manylinux_2_{max(minors)}_{processor}" if is_portable else f"linux_{processor}"
