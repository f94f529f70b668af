"""feast_profile.py REDIS_ADDRESS [write]: an unmodified Feast reads the age and the spend of u1, and may first write the age."""

import contextlib
import json
import sys
import tempfile
from datetime import UTC, datetime, timedelta

import pandas
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, RepoConfig, ValueType
from feast.types import Int64, String

with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(sys.stderr):
    online_store = {"type": "redis", "connection_string": sys.argv[1]}
    store = FeatureStore(config=RepoConfig(project="shop", registry=f"{folder}/registry.db", online_store=online_store))
    user = Entity(name="user", value_type=ValueType.STRING)
    profile = pandas.DataFrame({"user": ["u1"], "age": 40, "ts": datetime.now(UTC)})
    profile.to_parquet(f"{folder}/profile.parquet")
    source = FileSource(name="file", path=f"{folder}/profile.parquet", timestamp_field="ts")
    common = {"entities": [user], "source": source, "ttl": timedelta(0)}
    key = Field(name="user", dtype=String)
    views = {"profile": "age", "v": "spend"}
    views = [FeatureView(name=name, schema=[key, Field(name=it, dtype=Int64)], **common) for name, it in views.items()]
    store.apply([user, *views])
    if sys.argv[2:]:
        store.write_to_online_store("profile", profile)
    values = store.get_online_features(["profile:age", "v:spend"], [{"user": "u1"}]).to_dict()
print(json.dumps({name: values[name][0] for name in ("age", "spend")}))
