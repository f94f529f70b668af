"""An unmodified Feast client (0.69, `online_store: remote`) that reads featuregrid's Feast port and checks each value.

    feast_read.py --path URL --users N --featuregrid BIN --address HOST:PORT

Reads users u1..uN of the view in simulations/src/workload/w1.yaml, then asks `featuregrid get` for the same users at the evaluation time of
Feast's reply (its header featuregrid-instant), and prints {"users", "compared", "present", "differing", "odd_keys"}. Unusual keys
must behave as observed with Feast's own server (0.66, SQLite store), with one exception: for an invalid request Feast returns
500, which its client retries three times, and featuregrid returns 400.
"""

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import yaml
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, ValueType
from feast.permissions.client.http_auth_requests_wrapper import get_http_auth_requests_session
from feast.protos.feast.serving.ServingService_pb2 import FieldStatus
from feast.types import Float64, Int64, String

DEFINITIONS = Path(__file__).resolve().parents[3] / "simulations/src/workload/w1.yaml"
INSTANT = "featuregrid-instant"
# Only the statuses that Feast has can be compared.
STATUSES = {"PRESENT", "NULL_VALUE", "NOT_FOUND", "OUTSIDE_MAX_AGE"}
Features = dict[str, tuple[Any, str]]  # of one entity: name -> (value, status)


class Reader:
    """Feast's client over a throw-away repository, and `featuregrid get` beside it."""

    def __init__(self, arguments: argparse.Namespace, folder: str) -> None:
        self.arguments = arguments
        definitions = yaml.safe_load(DEFINITIONS.read_text())
        ((self.view, definition),) = definitions["feature_views"].items()
        self.fields = [
            Field(name=f"{name}_{window}", dtype=Int64 if "count" in feature else Float64)
            for name, feature in definition["features"].items()
            for window in feature["windows"]
        ]
        self.features = [f"{self.view}:{field.name}" for field in self.fields]
        repository = {"project": definitions["project"], "provider": "local", "registry": f"{folder}/registry.db"}
        repository |= {"online_store": {"type": "remote", "path": arguments.path}, "entity_key_serialization_version": 3}
        Path(folder, "feature_store.yaml").write_text(yaml.safe_dump(repository))
        self.store = FeatureStore(repo_path=folder)
        user = Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
        source = FileSource(path=f"{folder}/none.parquet", timestamp_field="event_timestamp")
        schema = [Field(name="user_id", dtype=String), *self.fields]
        self.store.apply([user, source, FeatureView(name=self.view, entities=[user], schema=schema, source=source)])
        # The client does not expose response headers, so hook into its cached HTTP session.
        remote = self.store.config.online_store
        limits = (remote.connection_pool_size, remote.connection_idle_timeout, remote.connection_retries)
        session = get_http_auth_requests_session(self.store.config.auth_config, *limits)
        self.instants: list[str | None] = []
        session.hooks["response"].append(lambda reply, **_: self.instants.append(reply.headers.get(INSTANT)))

    def feast(self, rows: list[dict[str, Any]]) -> tuple[str, list[Features]]:
        """Reads with Feast's client; returns the evaluation time and the features."""
        reply = self.store.get_online_features(features=self.features, entity_rows=rows)
        instant = self.instants[-1] if self.instants else None
        if instant is None:
            raise SystemExit(f"feast: {self.arguments.path} replies without the header {INSTANT}")
        values, columns = reply.to_dict(), zip(reply.proto.metadata.feature_names.val, reply.proto.results)
        statuses = {name: [FieldStatus.Name(status) for status in column.statuses] for name, column in columns}
        names = [field.name for field in self.fields]
        if missing := set(names) - set(values):
            raise SystemExit(f"feast: not in the reply: {sorted(missing)}")
        return instant, [{name: (values[name][row], statuses[name][row]) for name in names} for row in range(len(rows))]

    def get(self, user: str, instant: str) -> Features:
        """Reads the user's features with `featuregrid get` at the given evaluation time."""
        options = ["--address", self.arguments.address, "--report", "json", "--as-of", instant]
        command = [self.arguments.featuregrid, "get", self.view, f"user_id={user}", *options]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=60)
        if done.returncode != 0:
            raise SystemExit(f"feast: {' '.join(command)} ended with {done.returncode}")
        reply = json.loads(done.stdout.splitlines()[-1])
        return {field.name: (reply["features"][field.name], reply["status"][field.name]) for field in self.fields}

    def differing(self, user: str, instant: str, read: Features) -> int:
        """How many features of the user differ; each is named on stderr."""
        differ = 0
        for name, want in self.get(user, instant).items():
            got = read[name]
            if got[0] != want[0] or (want[1] in STATUSES and got[1] != want[1]):
                differ += 1
                print(f"feast: {user} {name} at {instant}: Feast read {got}, get says {want}", file=sys.stderr)
        return differ

    def post(self, **entities: list[Any]) -> tuple[int, Any]:
        """Sends a raw request, because the client would wrap error replies."""
        body = json.dumps({"features": self.features, "entities": entities}).encode()
        url, headers = f"{self.arguments.path}/get-online-features", {"content-type": "application/json"}
        try:
            with urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=60) as reply:
                return reply.status, json.load(reply)
        except urllib.error.HTTPError as error:
            with contextlib.suppress(ValueError):
                return error.code, json.load(error)
            return error.code, None

    def odd_keys(self) -> str:
        """Returns `as expected`, or the deviations."""
        wrong: list[str] = []
        _, (unknown,) = self.feast([{"user_id": "nobody has this name"}])
        if set(unknown.values()) != {(None, "NOT_FOUND")}:
            wrong.append(f"an unknown key reads {unknown}, want nothing but (None, NOT_FOUND)")
        # A key column that the view does not have changes nothing.
        instant, (composite,) = self.feast([{"user_id": "u1", "card_id": "c1"}])
        if self.differing("u1", instant, composite):
            wrong.append("a composite key does not read as its user_id alone")
        status, body = self.post(user_id=["u1", None])
        if status != 200 or {(column["values"][1], column["statuses"][1]) for column in body["results"][1:]} != {(None, "NOT_FOUND")}:
            wrong.append(f"a null key answers {status} {str(body)[:200]}, want 200 and (None, NOT_FOUND) in its row")
        # The whole request is refused, in the form that Feast's client reads: a JSON string.
        status, body = self.post(card_id=["c1"])
        if status != 400 or not isinstance(body, str):
            wrong.append(f"a composite key without user_id answers {status} {str(body)[:200]}, want 400 and a JSON string")
        return "; ".join(wrong) or "as expected"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--path", required=True, help="URL of the Feast port")
    parser.add_argument("--users", type=int, default=50)
    parser.add_argument("--featuregrid", required=True, help="the binary")
    parser.add_argument("--address", required=True, help="of gRPC, for `featuregrid get`")
    arguments = parser.parse_args()
    # Only the report goes to stdout; Feast's output goes to stderr.
    with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(sys.stderr):
        reader = Reader(arguments, folder)
        users = [f"u{number}" for number in range(1, arguments.users + 1)]
        instant, rows = reader.feast([{"user_id": user} for user in users])
        differing = sum(reader.differing(user, instant, row) for user, row in zip(users, rows))
        present = sum(status == "PRESENT" for row in rows for _, status in row.values())
        if present == 0:
            raise SystemExit(f"feast: none of u1..u{arguments.users} is known: nothing was compared")
        report = {"users": len(users), "compared": len(users) * len(reader.fields), "present": present}
        report |= {"differing": differing, "odd_keys": reader.odd_keys()}
    print(json.dumps(report))


if __name__ == "__main__":
    main()
