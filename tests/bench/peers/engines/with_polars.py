"""The features of the operator workload in Polars: lazy queries of native expressions, from a scan to a sink."""

import polars as pl

from operator_workload import DAY, HOUR, KINDS

x, ts, is_event = pl.col("x"), pl.col("ts"), pl.col("is_event")
HOP = 6 * HOUR
# On this axis an empty hop follows each hop. A window of a fixed length begins in such a gap, so it contains the same
# events as one whose beginning is rounded down to the hop.
AXIS = ts.dt.epoch("us") + ts.dt.epoch("us") // HOP * HOP
WEEK_LENGTH = f"{2 * 7 * DAY + HOP}i"
WEEK = {"by": "axis", "window_size": WEEK_LENGTH, "closed": "left"}
GAP = pl.duration(minutes=30)


def merged(events, spine):
    """Rows of the spine precede the events of the same time, which they do not count."""
    rows = [spine.select("k", ts="as_of", is_event=False), events.with_columns(is_event=True)]
    return pl.concat(rows, how="diagonal").sort("ts", maintain_order=True).with_columns(axis=AXIS)


def windowed(value):
    """Evaluates an expression over the events and the rows of the spine together."""
    return lambda events, spine: (
        merged(events, spine).with_columns(f=value).filter(~is_event).select("k", as_of=ts, f="f")
    )


def after_last_event(state, value=None):
    """Gives each row of the spine the state after its key's last event, or a value that is computed from it."""
    return lambda events, spine: (
        spine.sort("as_of")
        .join_asof(
            events.sort("ts").select("k", "ts", state=state),
            left_on="as_of",
            right_on="ts",
            by="k",
            allow_exact_matches=False,
            check_sortedness=False,
        )
        .select("k", "as_of", f="state" if value is None else value)
    )


def distinct_count(events, spine):
    rows = merged(events.with_columns(pl.col("tag").cast(pl.Categorical)), spine).sort("k", maintain_order=True)
    # The rows of the spine have no tag. Dropping these nulls would copy each window.
    count = pl.col("tag").n_unique() - pl.col("tag").has_nulls()
    counts = rows.rolling("axis", period=WEEK_LENGTH, closed="left", group_by="k").agg(f=count)
    return counts.unique(["k", "axis"]).join(rows.filter(~is_event), on=["k", "axis"]).select("k", as_of=ts, f="f")


# The peers leave out that a session looks back 30 days at most, because none of the workload is that long.
position = pl.int_range(pl.len())
session_start = pl.when(ts.diff().le(GAP).fill_null(False).not_()).then(position).forward_fill()
age = pl.col("as_of") - ts
berlin_day = ts.dt.convert_time_zone("Europe/Berlin").dt.date()
QUERIES = {
    "sum": windowed(x.fill_null(0).rolling_sum_by(**WEEK).over("k")),
    "stddev": windowed(x.rolling_std_by(**WEEK, ddof=0).over("k")),
    "max": windowed(x.rolling_max_by(**WEEK).over("k")),
    "percentile": windowed(x.rolling_quantile_by(**WEEK, quantile=0.9, interpolation="equiprobable").over("k")),
    "distinct_count": distinct_count,
    "histogram": windowed(
        pl.struct(pl.col("kind").eq_missing(it).rolling_sum_by(**WEEK).over("k").alias(it) for it in KINDS)
    ),
    "exact_count": windowed(is_event.rolling_sum_by("ts", "1h", closed="left").over("k")),
    "calendar_count": windowed(is_event.cum_sum().over("k", berlin_day)),
    "last_20_mean": after_last_event(x.rolling_mean(20, min_samples=1).over("k")),
    "session_count": after_last_event((position - session_start + 1).over("k"), pl.when(age <= GAP).then("state")),
    "decayed_sum": after_last_event(
        x.ewm_sum_by("ts", half_life="1h").over("k"), pl.col("state") * 0.5 ** (age.dt.total_microseconds() / HOUR)
    ),
}


def training_set(feature, events, spine, output):
    QUERIES[feature](pl.scan_parquet(events), pl.scan_parquet(spine)).sink_parquet(output)
