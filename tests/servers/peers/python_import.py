"""Imports five StreamFeatureViews, and compares the values of the definitions with Feast's pandas aggregation at full hours."""

import math
import random
import re
import sys
from datetime import datetime, timedelta, timezone

import pandas as pd
from feast import Entity, Field, FileSource, KafkaSource, StreamFeatureView, ValueType
from feast.aggregation import Aggregation, aggregation_specs_to_agg_ops
from feast.data_format import JsonFormat
from feast.infra.compute_engines.backends.pandas_backend import PandasBackend
from feast.types import Float64, String
from python_feast_repository import repository
from servers import PROGRAM, Servers, featuregrid, run

import featuregrid as fg

HOUR = timedelta(hours=1)
START = datetime(2026, 1, 1, tzinfo=timezone.utc)
USER = Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
MERCHANT = Entity(name="merchant", join_keys=["merchant_id"], value_type=ValueType.STRING)


def kafka_source(name="payments", schema="user_id string, merchant_id string, amount double, units int, ts timestamp", **options):
    return KafkaSource(
        name=name,
        topic=name,
        kafka_bootstrap_servers="unused",
        timestamp_field="ts",
        message_format=JsonFormat(schema),
        batch_source=FileSource(name="archive", path="archive.parquet", timestamp_field="ts"),
        watermark_delay_threshold=timedelta(minutes=5),
        **options,
    )


def stream_view(name, aggregations, entities=(USER,), source=None, **options):
    schema = [*(Field(name=entity.join_key, dtype=String) for entity in entities), Field(name="amount", dtype=Float64)]
    return StreamFeatureView(
        name=name, entities=list(entities), schema=schema, source=source or kafka_source(), timestamp_field="ts", aggregations=aggregations, **options
    )


def five_views():
    def in_cents(frame):
        return frame.assign(amount=frame["amount"] * 100)

    return [
        stream_view("spend", [Aggregation("amount", function, HOUR, timedelta(minutes=5)) for function in ("sum", "count", "mean")]),
        stream_view("spread", [Aggregation("amount", function, 3 * HOUR) for function in ("min", "max", "std", "var")]),
        stream_view("customers", [Aggregation("user_id", "count_distinct", HOUR, name="customers")], [MERCHANT]),
        stream_view("pairs", [Aggregation("units", "sum", 2 * HOUR, HOUR)], [USER, MERCHANT]),
        stream_view("cents", [Aggregation("amount", "sum", HOUR)], udf=in_cents, udf_string="in_cents", mode="pandas"),
    ]


def random_events():
    """Times are whole minutes, so some events lie on the edges of windows. Some have no amount."""
    rng = random.Random(1)
    return pd.DataFrame(
        {
            "user_id": f"u{rng.randrange(20)}",
            "merchant_id": f"m{rng.randrange(4)}",
            "amount": rng.randrange(10_000) / 100 if rng.random() < 0.9 else None,
            "units": rng.randrange(9),
            "ts": START + timedelta(minutes=rng.randrange(360)),
        }
        for _ in range(1000)
    )


def aggregated_by_feast(view, events, end):
    """Feast's pandas engine has no windows, so it gets the events of one. The aggregations of a view have equal lengths."""
    plain = [Aggregation(it.column, it.function, name=it.resolved_name(it.time_window)) for it in view.aggregations]
    operations = aggregation_specs_to_agg_ops(plain, time_window_unsupported_error_message="")
    window = events[events["ts"].between(end - view.aggregations[0].time_window, end, inclusive="left")]
    return PandasBackend().groupby_agg(window, view.join_keys, operations).assign(as_of=end)


def is_equal(found, expected):
    """pandas rounds after each addition."""
    return pd.isna(found) == pd.isna(expected) and (pd.isna(found) or math.isclose(found, expected, rel_tol=1e-9))


def measure(servers, *command):
    views = five_views()
    store = repository(servers, [USER, MERCHANT, *views])
    done = run(*command, "import", store.repo_path, "--decimals", "amount=2", check=False)
    sys.stderr.write(done.stderr)
    refused = re.findall(r"^error: view `(\w+)`", done.stderr, re.MULTILINE)
    definitions = servers.write("definitions.yaml", done.stdout)
    featuregrid("validate", definitions)
    events = random_events()
    equal = []
    for view in (view for view in views if view.name not in refused):
        expected = pd.concat(aggregated_by_feast(view, events, START + hours * HOUR) for hours in range(1, 7))
        spine = expected[[*view.join_keys, "as_of"]]
        found = fg.evaluate(definitions, events, spine, features=view.name)
        for name in expected.columns.difference(spine.columns):
            equal += map(is_equal, found[name], expected[name])
    return {"compared": len(equal), "differing": equal.count(False), "refused": refused, "exit": done.returncode}


def main(_arguments):
    with Servers() as servers:
        return measure(servers, PROGRAM, "feast")
