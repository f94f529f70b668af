"""Feast repositories and Redis, for the scenarios of the peer `python`."""

import re

import pandas as pd
import redis
import yaml
from feast import FeatureStore
from featuregrid.feast import objects
from servers import Servers

import featuregrid as fg

# Seconds. Only a failing scenario waits this long.
PATIENCE = 120


def online_store(address, **settings):
    return {"type": "featuregrid.feast.FeatureGridOnlineStore", "address": address, "timeout": PATIENCE, **settings}


def offline_store(events, **settings):
    return {"type": "featuregrid.feast.FeatureGridOfflineStore", "events": events, **settings}


def repository(servers, declared, **settings):
    """A new repository with these keys in feature_store.yaml, in which the objects are applied."""
    folder = servers.path("repository")
    folder.mkdir()
    common = {"project": "shop", "provider": "local", "registry": "registry.db", "entity_key_serialization_version": 3}
    (folder / "feature_store.yaml").write_text(yaml.safe_dump(common | settings))
    store = FeatureStore(repo_path=str(folder))
    store.apply(list(declared))
    return store


def start_redis(servers):
    """Returns Feast's settings for the new server, and a client."""
    address = servers.redis().address
    return {"type": "redis", "connection_string": address}, redis.Redis.from_url(f"redis://{address}")


def read_count(node):
    return sum(map(int, re.findall(r"^featuregrid_read_seconds_count\S* (\d+)", node.http("/metrics")[1], re.MULTILINE)))


def historical_features(address, events, spine, features, **settings):
    """Feast's `get_historical_features` for rows of `spine()`, as dicts. `features` is a service, or a list of VIEW:FEATURE."""
    with Servers() as servers, fg.Client(address, timeout=PATIENCE) as grid:
        store = repository(servers, objects(grid).values(), online_store=online_store(address), offline_store=offline_store(events, **settings))
        requested = store.get_feature_service(features) if isinstance(features, str) else features
        return store.get_historical_features(pd.DataFrame(spine), requested).to_arrow().to_pylist()
