"""Training sets equal what DuckDB computes, and served values equal both."""

from datetime import UTC, datetime, timedelta

import duckdb
import pyarrow.parquet as pq
import pytest

from list_workload import DEFINITIONS, USERS, VIEWS, ListWorkload
from one_view import start_node
from servers import PATIENCE_SECONDS, WAIT, featuregrid, until

# The distance is the angle between two points in space, which shares no formula with the haversine.
QUERY = """
create macro point(lat, lon) as
    [cos(radians(lat)) * cos(radians(lon)), cos(radians(lat)) * sin(radians(lon)), sin(radians(lat))];
with counted as (
    from purchases where ts >= (select time_bucket(interval 30 minutes, max(as_of) - interval 24 hours) from spine)
), users as (
    select user_id,
        list(item order by ts desc)[:200] as recent_item,
        list(price order by ts desc)[:200] as recent_price,
        list(ts order by ts desc)[:200] as recent_event_time,
        (list(item order by price desc, ts desc) filter (price is not null))[:5] as dearest_item,
        max(price, 5) as dearest_price,
        count(distinct item) as items,
        arg_max(lat, ts) as last_lat,
        arg_max(lon, ts) as last_lon
    from counted group by user_id
)
select users.* exclude (user_id),
    6371.0088 * acos(list_dot_product(point(last_lat, last_lon), point(lat, lon))) as km,
    coalesce(list_sum([it[2] for it in list_zip(recent_item, recent_price) if it[1] in cart]), 0) as in_cart,
    (select count(*) from users) as buyers,
    list_dot_product(taste, vector) as product,
    list_cosine_similarity(taste, vector) as similarity
from spine join users using (user_id) join embeddings using (item)
order by user_id[2:]::int
"""


def computed_by_duckdb(workload):
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
        for name in ("purchases", "embeddings", "spine"):
            database.read_parquet(str(getattr(workload, name))).create_view(name)
        return database.sql(QUERY).to_arrow_table().to_pydict()


def test_served_values_equal_training_and_duckdb_after_a_kill_and_eviction(servers, package):
    # The rows of a table count from their load, so the read is later than that.
    now = datetime.now(UTC).replace(microsecond=0)
    workload = ListWorkload(servers.path("shop"), end=now, as_of=(as_of := now + timedelta(minutes=50)))
    featuregrid("training-set", *workload.training_arguments(), "-o", output := servers.path("set.parquet"))
    trained, expected = pq.read_table(output).to_pydict(), computed_by_duckdb(workload)
    assert len(expected["items"]) == USERS and max(expected["items"]) > 1000 and any(expected["in_cart"])
    for name, values in expected.items():
        assert trained[name] == (pytest.approx(values, 1e-9, 1e-9) if isinstance(values[0], float) else values), name

    def assert_served():
        node.ready().command("tables", "sync", "embeddings", *WAIT)
        node.digest()
        with package.Client(node.address, timeout=PATIENCE_SECONDS, decimals="exact") as client:
            rows = client.get(VIEWS, pq.read_table(workload.spine).drop("as_of").to_pylist(), as_of=as_of)
        for name in expected:
            assert [row[name] for row in rows] == trained[name], name

    node = start_node(servers, DEFINITIONS, connections={"exports": {"url": f"file://{workload.folder}"}}).ready()
    node.command("push", "purchases", "--events", workload.purchases)
    assert_served()
    node.kill()
    node.flags += ["--memory-budget", "4MiB", "--snapshot-interval", "2s"]
    node.start().ready()
    until("entities are evicted", lambda: node.status()["passivated_keys"] > USERS / 2)
    assert_served()
    node.command("snapshot", "wait", *WAIT)
    node.kill()
    node.start()
    assert_served()
