"""Installing the Python package, as a user does."""

import json
import os
import sys
import time

import pytest

from python_package import environment, oldest_python
from servers import PUSH, ROOT, featuregrid, run

READ_TOTAL = "import featuregrid as fg, sys; print(fg.Client(sys.argv[1], timeout=30).get('spend', {'user_id': 'u1'})['total_24h'])"
EVALUATE = """
import sys, featuregrid as fg, pyarrow as pa
events = pa.table({"id": [1], "user_id": ["u1"], "amount": [12.5], "ts": ["2026-01-01T12:00:00Z"]})
spine = pa.table({"user_id": ["u1"], "as_of": ["2026-01-01T12:01:00Z"]})
print(fg.evaluate(sys.argv[1], events, spine)["total_1h"].to_pylist())
"""
READ_WITH_OWN_STUBS = """
import sys, grpc, featuregrid as fg
from featuregrid.v1 import featuregrid_pb2 as pb, featuregrid_pb2_grpc as rpc
request = pb.GetFeaturesRequest(views=["spend"], entities=[pb.EntityKey(parts=["u1"])])
columns = rpc.FeatureGridStub(grpc.insecure_channel(sys.argv[1])).GetFeatures(request).features
value = lambda it: it.ints.values[0] if it.HasField("ints") else it.decimals.unscaled[0] / 10**it.decimals.scale
assert fg.Client(sys.argv[1], timeout=30).get("spend", {"user_id": "u1"}) == {it.feature: value(it) for it in columns}
"""


@pytest.fixture
def node(servers):
    node = servers.node("--definitions", PUSH).ready()
    node.command(
        "push", "payments", json.dumps({"id": 1, "user_id": "u1", "amount": 12.5, "ts": int(time.time() - 1) * 1000})
    )
    return node


@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_package_installs_from_git_without_rust(servers, uv, node, report, installer):
    url = f"git+file://{ROOT}#subdirectory=protocol/python"
    began = time.monotonic()
    if installer == "pip":
        run(sys.executable, "-m", "venv", folder := servers.path("environment"))
        run((programs := folder / "bin") / "pip", "install", "--quiet", url)
    else:
        programs = environment(servers, uv, url)
    report(seconds=round(time.monotonic() - began))
    assert run(programs / "python", "-c", READ_TOTAL, node.address).stdout == "12.5\n"


def test_platform_wheel_contains_the_program(servers, uv, wheels):
    (wheel,) = wheels.glob("*linux*.whl")
    programs = environment(servers, uv, f"{wheel}[frames]")
    assert run(programs / "featuregrid", "--version").stdout == featuregrid("--version").stdout
    os.environ.pop("FEATUREGRID_PROGRAM", None)
    assert run(programs / "python", "-c", EVALUATE, PUSH).stdout == "[12.5]\n"


@pytest.mark.parametrize("version", ["4.25", "5.29", "6.33", "7.37"])
def test_package_works_beside_stubs_of_the_first_release_with_protobuf(servers, uv, wheels, node, version):
    # The grpcio-tools of older protobuf releases have no builds for a current Python.
    interpreter = oldest_python() if version in ("4.25", "5.29") else sys.executable
    requirements = [*wheels.glob("*-any.whl"), f"protobuf=={version}.*", "grpcio-tools"]
    python = environment(servers, uv, *requirements, python=interpreter) / "python"
    proto = "featuregrid/v1/featuregrid.proto"
    (source := servers.path("proto") / proto).parent.mkdir(parents=True)
    source.write_text(run("git", "show", f"02b0c23:protocol/proto/{proto}", cwd=ROOT).stdout)
    (stubs := servers.path("stubs")).mkdir()
    run(
        python,
        "-m",
        "grpc_tools.protoc",
        "-I",
        source.parents[2],
        "--python_out=.",
        "--grpc_python_out=.",
        proto,
        cwd=stubs,
    )
    run(python, "-c", READ_WITH_OWN_STUBS, node.address, cwd=stubs)
