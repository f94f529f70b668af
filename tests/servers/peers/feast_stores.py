"""feast_stores.py FEAST_URL REDIS_ADDRESS USERS: reads users with an unmodified Feast client from both stores, and compares the values."""

import argparse
import contextlib
import json
import sys
import tempfile

from feast import FeatureStore, RepoConfig
from feast_read import Reader

url, redis, users = sys.argv[1:]
with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(sys.stderr):
    remote = Reader(argparse.Namespace(path=url), folder)
    online_store = {"type": "redis", "connection_string": redis}
    config = RepoConfig(project=remote.store.project, provider="local", registry=f"{folder}/registry.db", online_store=online_store, entity_key_serialization_version=3)
    rows = [{"user_id": f"u{number}"} for number in range(int(users))]
    served, cached = (store.get_online_features(features=remote.features, entity_rows=rows).to_dict() for store in (remote.store, FeatureStore(config=config)))
differing = sum(one != other for name in served for one, other in zip(served[name], cached[name], strict=True))
print(json.dumps({"users": sum(bool(count) for count in served["events_24h"]), "differing": differing, "first_count_5m": cached["events_5m"][0]}))
