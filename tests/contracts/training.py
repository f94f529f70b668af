"""training [HISTORY_EVERY] [SECONDS]: a training set of rows that were just served is refused, and is exact with --wait."""

import json
import shutil
import sys
import time

from served_payments import SERVICE, ServedPayments, differing, entity
from servers import ROOT, Servers, featuregrid, json_lines, run

ROWS = 240


def import_package(folder):
    package = shutil.copytree(ROOT / "protocol/python/src/featuregrid", folder / "featuregrid")
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT}/protocol/proto", "--include_imports"]
    run(*protoc, f"--descriptor_set_out={package}/descriptors.binpb", "featuregrid/v1/admin.proto")
    sys.path.insert(0, str(folder))
    return __import__("featuregrid")


def main(history_every="5m", seconds=50):
    with Servers() as servers:
        package = import_package(servers.path("site"))
        payments = ServedPayments(servers, 100, history_every)
        client = servers.enter_context(package.Client(payments.address, timeout=60))
        served = []
        for number in range(ROWS):
            time.sleep(float(seconds) / ROWS)
            served.append(client.get(SERVICE, entity(number)))
        spine = servers.write("spine.jsonl", "".join(json.dumps(row.spine()[0]) + "\n" for row in served))
        output = servers.path("training.jsonl")
        command = ["training-set", payments.definitions, "--events", payments.store, "--spine", spine, "-o", output, "--report", "json"]

        early = featuregrid(*command, check=False)
        error = json_lines(early.stdout)[-1].get("error", {})
        refused = early.returncode == 1 and error.get("code") == "incomplete_history" and not output.exists()

        begin = time.monotonic()
        featuregrid(*command, "--wait", "10m")
        trained = json_lines(output.read_text())
        statuses = sum(row.status != other["status"] for row, other in zip(served, trained, strict=True))
        return {
            "rows": len(trained),
            "refused": refused,
            "reason": error.get("message"),
            "waited_seconds": round(time.monotonic() - begin),
            "differing": differing(served, [row["features"] for row in trained]) + statuses,
        }
