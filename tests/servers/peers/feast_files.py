"""feast_files.py FOLDER USER TIME...: an unmodified Feast joins the Parquet files of a sink to a user at these times."""

import contextlib
import json
import sys
import tempfile

import pandas
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, RepoConfig, ValueType
from feast.data_format import ParquetFormat
from feast.types import Int64

files, user_id, *times = sys.argv[1:]
with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(sys.stderr):
    config = RepoConfig(project="payments", provider="local", registry=f"{folder}/registry.db", online_store={"path": f"{folder}/online.db"})
    store = FeatureStore(config=config)
    user = Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
    source = FileSource(path=files, file_format=ParquetFormat(), timestamp_field="event_timestamp", created_timestamp_column="created_timestamp")
    store.apply([user, FeatureView(name="user_spend", entities=[user], schema=[Field(name="events_1h", dtype=Int64)], source=source)])
    rows = pandas.DataFrame({"user_id": user_id, "event_timestamp": pandas.to_datetime(times, format="ISO8601")})
    joined = store.get_historical_features(rows, ["user_spend:events_1h"]).to_df()
print(json.dumps({"events_1h": joined.sort_values("event_timestamp")["events_1h"].tolist()}))
