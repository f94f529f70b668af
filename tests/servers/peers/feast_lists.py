"""An unmodified Feast client (`online_store: remote`) reads a batch in which one user has an empty list and histogram."""

import json
import sys
import time
from pathlib import Path

from feast import Entity, FeatureStore, FeatureView, Field, FileSource, RepoConfig, ValueType
from feast.protos.feast.serving.ServingService_pb2 import FieldStatus
from feast.types import Array, Float64, Map, String
from servers import Servers

TYPES = {"spend": Float64, "items": Array(String), "kinds": Map}
USERS = ["u1", "u2", "u9"]
EXPECTED = {
    "spend": [(12.5, "PRESENT"), (1.0, "PRESENT"), (None, "NOT_FOUND")],
    "items": [(["tea"], "PRESENT"), (None, "NULL_VALUE"), (None, "NOT_FOUND")],
    "kinds": [({"tea": 1}, "PRESENT"), (None, "NULL_VALUE"), (None, "NOT_FOUND")],
}

with Servers() as servers:
    node = servers.node("--definitions", Path(__file__).with_name("feast_plugin") / "definitions.yaml").ready()
    # Only amounts above 10 count for the list and the histogram.
    for user, amount in [("u1", 12.5), ("u2", 1)]:
        node.command("push", "payments", json.dumps({"user_id": user, "merchant_id": 7, "amount": amount, "item": "tea", "ts": int(time.time()) * 1000}))
    remote = {"type": "remote", "path": f"http://{node.feast}"}
    store = FeatureStore(config=RepoConfig(project="shop", provider="local", registry=str(servers.path("registry.db")), online_store=remote))
    entity = Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
    schema = [Field(name=name, dtype=dtype) for name, dtype in ({"user_id": String} | TYPES).items()]
    source = FileSource(path="unused.parquet", timestamp_field="event_timestamp")
    store.apply([entity, FeatureView(name="user_spend", entities=[entity], schema=schema, source=source)])
    reply = store.get_online_features([f"user_spend:{name}" for name in TYPES], [{"user_id": user} for user in USERS])

values = reply.to_dict()
vectors = dict(zip(reply.proto.metadata.feature_names.val, reply.proto.results))
differing = [
    f"{name} of {user}: {value!r}, {FieldStatus.Name(status)} instead of {expected}\n"
    for name in EXPECTED
    for user, value, status, expected in zip(USERS, values[name], vectors[name].statuses, EXPECTED[name], strict=True)
    if (value, FieldStatus.Name(status)) != expected
]
sys.stderr.writelines(differing)
print(json.dumps({"rows": len(values["user_id"]), "differing": len(differing)}))
