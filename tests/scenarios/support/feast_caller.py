"""Reads with an unmodified Feast client. `feast_reads` runs this file in the environment of tests/servers/peers that has Feast."""

import contextlib
import json
import os
import sys
import tempfile
from pathlib import Path

from python_environments import prepared_environment
from servers import ROOT, json_lines, run


def feast_reads(node, tokens):
    """For each token, the features of u1 or the class and text of the error."""
    requirements = ROOT / "tests/servers/peers/requirements-feast.txt"
    python = prepared_environment(requirements) / "bin/python"
    return json_lines(run(python, __file__, node.feast_url, node.ca, input="\n".join(tokens)).stdout)


def read(folder, url, ca, tokens):
    from feast import Entity, FeatureStore, FeatureView, Field, FileSource, ValueType
    from feast.errors import FeastError
    from feast.types import Float64, Int64, String

    repository = {"project": "push", "provider": "local", "registry": f"{folder}/registry.db"}
    repository |= {"online_store": {"type": "remote", "path": url, "cert": ca}, "entity_key_serialization_version": 3}
    repository |= {"auth": {"type": "oidc", "token_env_var": "TOKEN"}}
    Path(folder, "feature_store.yaml").write_text(json.dumps(repository))
    store = FeatureStore(repo_path=folder)
    user = Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
    source = FileSource(path=f"{folder}/none.parquet", timestamp_field="event_timestamp")
    types = {"user_id": String, "count_1h": Int64, "total_1h": Float64}
    schema = [Field(name=name, dtype=dtype) for name, dtype in types.items()]
    store.apply([user, source, FeatureView(name="spend", entities=[user], schema=schema, source=source)])
    for token in tokens:
        os.environ["TOKEN"] = token
        try:
            yield store.get_online_features(["spend:count_1h", "spend:total_1h"], [{"user_id": "u1"}]).to_dict()
        except FeastError as error:
            yield {"error": type(error).__name__, "text": str(error)}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(sys.stderr):
        results = list(read(folder, *sys.argv[1:], sys.stdin.read().split()))
    print(*map(json.dumps, results), sep="\n")
