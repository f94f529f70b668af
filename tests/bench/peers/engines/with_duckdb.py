"""The features of the operator workload in DuckDB: window functions and ASOF joins, copied to Parquet."""

import duckdb

from operator_workload import DAY, HOUR

HOP = 6 * HOUR
GAP = HOUR // 2


def preceding(length, axis="t"):
    return f"OVER (PARTITION BY k ORDER BY {axis} RANGE BETWEEN {length} PRECEDING AND 1 PRECEDING)"


def windowed(value):
    """Evaluates a window function over the events and the rows of the spine together."""
    return f"""SELECT k, as_of, {value} AS f FROM (FROM events UNION ALL BY NAME FROM spine)
        QUALIFY as_of IS NOT NULL"""


def after_last_event(state, value="state", events="events"):
    """Gives each row of the spine the state after its key's last event, or a value that is computed from it."""
    return f"""SELECT spine.k, as_of, {value} AS f FROM spine
        ASOF LEFT JOIN (SELECT k, t, {state} AS state FROM {events}) last ON spine.k = last.k AND spine.t > last.t"""


def decayed_sum(shift):
    """Weights begin again every 32 days, before they overflow. So this is right from the third of these days on."""
    weight = f"pow(2, (t + {shift}) % {32 * DAY} / {HOUR})"
    return f"sum(x * {weight}) {preceding(2 * DAY)} / {weight}"


# The axis is that of with_polars.py, on which a window of a fixed length begins at a multiple of the hop.
WEEK = preceding(2 * 7 * DAY + HOP, axis=f"t + t // {HOP} * {HOP}")
BY_KEY = "PARTITION BY k ORDER BY t"
QUERIES = {
    "sum": windowed(f"(sum(x) {WEEK})::BIGINT"),
    "stddev": windowed(f"stddev_pop(x) {WEEK}"),
    "max": windowed(f"max(x) {WEEK}"),
    "percentile": windowed(f"quantile_disc(x, 0.9) {WEEK}"),
    "distinct_count": windowed(f"count(DISTINCT tag) {WEEK}"),
    "histogram": windowed(f"histogram(kind) {WEEK}"),
    "exact_count": windowed(f"count(x) {preceding(HOUR)}"),
    "calendar_count": windowed("""count(x) OVER (PARTITION BY k, timezone('Europe/Berlin', coalesce(ts, as_of))::DATE
        ORDER BY t RANGE BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)"""),
    "last_20_mean": after_last_event(f"avg(x) OVER ({BY_KEY} ROWS 19 PRECEDING)"),
    "session_count": after_last_event(
        f"n - max(CASE WHEN gap <= {GAP} THEN 1 ELSE n END) OVER ({BY_KEY} ROWS UNBOUNDED PRECEDING) + 1",
        f"CASE WHEN spine.t - last.t <= {GAP} THEN state END",
        f"(SELECT k, t, row_number() OVER w AS n, t - lag(t) OVER w AS gap FROM events WINDOW w AS ({BY_KEY}))",
    ),
    "decayed_sum": windowed(f"if(t % {32 * DAY} >= {2 * DAY}, {decayed_sum(0)}, {decayed_sum(16 * DAY)})"),
}
CONNECTION = duckdb.connect(config={"autoinstall_known_extensions": False, "preserve_insertion_order": False})
CONNECTION.execute("SET enable_progress_bar = false")


def training_set(feature, events, spine, output):
    CONNECTION.execute(f"""COPY (
        WITH events AS (SELECT *, epoch_us(ts) AS t FROM '{events}'),
            spine AS (SELECT *, epoch_us(as_of) AS t FROM '{spine}')
        {QUERIES[feature]}) TO '{output}'""")
