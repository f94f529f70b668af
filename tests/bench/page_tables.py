"""The tables of docs/reference/benchmarks.md. Each is enclosed by `<!-- table: NAME -->` and `<!-- end -->`."""

import re

from comparisons import TRAINING_FEATURES
from figures import Figures

OPERATORS = (
    *(f"{it}, window: 7d" for it in ("sum: x", "max: x", "stddev: x", "last_n: x, n: 5", "percentile: x, p: 90")),
    *(f"{it}, window: 7d" for it in ("distinct_count: tag", "top_k: kind, k: 3")),
    *(f"sum: x, window: {it}" for it in ("1h, hop: exact", "lifetime", "last 20", "session 30m")),
    "decayed_sum: x, half_life: 1h",
)


def row(title: str, cell: str, *columns: object) -> str:
    """Repeats the cell for each column, which replaces its `*`."""
    return " | ".join([title, *(cell.replace("*", str(it)) for it in columns)])


def latency(title: str, *cases: str) -> str:
    return row(title, "{*, p50 ms} ms | {*, p99 ms} ms", *cases)


def beside(title: str, case: str, *peers: str) -> str:
    return row(title, f"{{{case}, CPU s of *}} s", "featuregrid", *peers) + f" | {{{case}, differing}}"


# The parts are groups, and run in this order. Each has its tables by name: a header and rows, with figures in braces.
PARTS = {
    "read": {
        "reads": [
            "entities x features | p50 | p99",
            latency("1 x 30", "1x30 alone"),
            latency("50 x 60", "50x60 alone"),
            latency("1000 x 10", "1000x10 alone"),
            latency("1000 x 10 with Redis MGET", "Redis MGET of 1000x10"),
            latency("1 x 30, while ingesting {events per second during reads} events per second", "1x30 ingesting"),
            latency("1000 x 10, under the same load", "1000x10 ingesting"),
        ]
    },
    "feast": {
        "python": [
            "read | the client | Feast with the plugin | Feast with Redis | Redis alone | differing values",
            row("50 x 60", "{ms, *} ms", "client", "plugin", "feast_redis", "redis") + " | {differing}",
        ]
    },
    "single": {
        "single": [
            "read | the client | Feast with the plugin | Feast with Redis | Redis alone | differing values",
            row("1 x 60", "{ms, *} ms", "client", "plugin", "feast_redis", "redis") + " | {differing}",
        ]
    },
    "ingest": {
        "events": [
            "figure | featuregrid | polling alone",
            "CPU per event | {CPU µs per event} µs | {CPU µs per event for polling alone} µs",
            "events per second | {events per second} | {events per second for polling alone}",
        ]
    },
    "flink": {
        "flink": [
            "CPU time | featuregrid | Flink | differing values",
            beside("a million events, five-minute tumbling windows", "5m", "flink"),
            beside("50,000 events, one-hour windows that slide by one minute", "1h", "flink"),
        ]
    },
    "freshness": {
        "freshness": [
            "time after an event is produced | p50 | p99",
            latency("until a read includes the event", "node"),
            latency("until a plain consumer receives the event", "consumer"),
        ]
    },
    "grid": {
        "takeover": [
            "figure | result",
            "time until another node reports the killed node as down | {s until a kill is detected} s",
            "time until other nodes own all of the killed node's ranges | {s until the takeover} s",
            "ranges moved when the fourth node joined, relative to the minimum needed"
            " | {ranges that a join moves, relative to the minimum}",
        ],
        "cluster-cpu": [
            "CPU of all nodes together | 1 node | 2 nodes | 3 nodes",
            row("per event, at 5,000 events per second", "{CPU ms per event, *} ms", 1, 2, 3),
            row("per read of 30 features", "{CPU ms per read, *} ms", 1, 2, 3),
        ],
        "cluster-reads": [
            "read in a three-node cluster | p50 | p99",
            latency("1 x 30, from a node that has a replica", "1x30 at a holder"),
            latency("1 x 30, from a node that has no replica", "1x30 one hop"),
            latency("1 x 30, through the Rust client", "1x30 smart client"),
            latency("1000 x 10, not packed, from a node that has the replicas", "1000x10 at a holder"),
            latency("1000 x 10, not packed, from a node that has no replicas", "1000x10 one hop"),
        ],
        "production": [
            "figure | 3 nodes | 8 nodes",
            row("CPU of an idle node", "{cores of an idle node, *} cores", 3, 8),
            row("CPU per event", "{CPU ms per event at full speed, *} ms", 3, 8),
            row("CPU per event for the event history alone", "{CPU ms per event for the history, *} ms", 3, 8),
        ],
    },
    "durable": {
        "snapshots": [
            "figure | result",
            "time from startup with an empty data folder to the first read | {s until the first read} s",
            "time from startup until the node has caught up | {s until all events are applied} s",
            "ingestion CPU time, relative to a run without snapshots | {CPU of ingest, relative to none}",
            "p99 read latency, relative to a run without snapshots | {p99 of reads, relative to none}",
            "p99 delay that a snapshot adds to an event or a read | {p99 ms of a wait for a snapshot} ms",
            "object store requests and bytes per minute | {requests per minute}, {MiB per minute} MiB",
            "list price of these requests (S3 Standard, us-east-1) | ${dollars per month} a month",
        ]
    },
    "memory": {
        "memory": [
            "figure | result",
            "an entity with count and sum over six windows | {bytes, count and sum} bytes",
            "an entity with five statistics over six windows | {bytes, full statistics} bytes",
            "a single entity with 30 features that receives all events | {bytes, one hot entity} bytes",
            "memory growth over five million event ids, once the oldest ids begin to expire | {% of growth with event ids} %",
        ]
    },
    "engines": {
        "engines": [
            "CPU time | featuregrid | Polars | DuckDB | differing values",
            *(
                beside(f"`{feature}`, {keys:,} keys", f"{feature}, {keys} keys", "polars", "duckdb")
                for feature in TRAINING_FEATURES
                for keys in (3, 3000)
            ),
        ]
    },
    "training": {
        "training": [
            "figure | as happened | as known | decoding the events alone",
            "CPU time | {CPU s, as happened} s | {CPU s, as known} s | {CPU s for decoding alone} s",
        ]
    },
    "clients": {
        "clients": [
            "p50 and p99 | the client | the stub | the stub with packed replies",
            *(
                row(case, f"{{{case}, p50 µs*}} µs, {{{case}, p99 µs*}} µs", "", " of the stub", " of the packed stub")
                for case in ("Go, 1 x 30", "Go, 50 x 60", "Java, 1 x 30", "Java, 50 x 60")
            ),
        ]
    },
    "operators": {
        "operators": [
            "nanoseconds | quiet key: row | read | busy key: row | read",
            *(row(f"`{it}`", f"{{{it}, * row ns}} | {{{it}, * read ns}}", "quiet", "busy") for it in OPERATORS),
        ]
    },
    "sinks": {
        "sinks": [
            "figure | result | the event alone",
            "CPU per record | {CPU µs per record} µs | {CPU µs for the event alone} µs",
        ]
    },
    "changes": {
        "changes": [
            "records | changes per CPU second | bytes per record | bytes of state per row",
            *(
                row(it, "{changes per CPU s, *} | {bytes of a record, *} | {bytes of state per row, *}", it)
                for it in ("JSON", "Avro", "JSON with schema")
            ),
        ]
    },
    "scale": {
        "scale": [
            "figure | 500,000 entities | 5 million entities",
            row("entities on disk", "{entities on disk, *}", "few", "many"),
            row("CPU per event, including snapshots", "{CPU µs per event, *} µs", "few", "many"),
            row("p99 read latency, excluding gRPC", "{p99 ms of a read, *} ms", "few", "many"),
            row(
                "peak resident memory, relative to the budget",
                "{peak memory, relative to the budget, *}",
                "few",
                "many",
            ),
            row("startup time with an empty data folder", "{s of a start, *} s", "few", "many"),
        ]
    },
    "pathway": {
        "pathway": [
            "CPU time | featuregrid | Pathway | differing values",
            beside("120,000 events, five-minute tumbling windows", "5m", "pathway"),
            beside("2,000 events, one-hour windows that slide by one minute", "1h", "pathway"),
        ]
    },
    "notebook": {
        "notebook": [
            "figure | pandas DataFrames in Python | Parquet files on the command line",
            "elapsed time | {s with frames} s | {s with files} s",
        ]
    },
    "spark": {
        "spark": [
            "CPU time | featuregrid, from a DataFrame | featuregrid, from a file | Spark SQL window functions",
            *(
                row(f"{events} events", f"{{CPU s, {events} events, *}} s", "a DataFrame", "a file", "window functions")
                for events in ("1,000,000", "10,000,000")
            ),
        ]
    },
    "derived": {
        "derived-latency": [
            "latency | p50 | p99",
            latency("from an event to a feature of the derived source", "from an event to its derived feature"),
            latency("from an event to a feature of the parent source", "from an event to the parent's feature"),
        ],
        "derived-cost": [
            "figure | result",
            "CPU per event with the derived source | {CPU µs per event} µs",
            "CPU per event without the derived source | {CPU µs per event without lookups} µs",
            "CPU per event, relative to enrichment through a sink and a second topic | {CPU per event, relative to a sink}",
            "CPU time to look up the values for a million past events | {CPU s of a fill} s",
        ],
    },
    "resharding": {
        "resharding": [
            "figure | result",
            "read latency (p50, p99 and p99.9) | {read_p50_ms} ms, {read_p99_ms} ms, {read_p999_ms} ms",
            "longest time that a moving range had no owner | {without_owner_ms} ms",
            "age of the oldest event not yet reflected in a reply | {lag_ms} ms",
        ]
    },
    "bill": {
        "bill": [
            "figure | idle | 2,000 events per second",
            row("object store requests per minute", "{requests per minute, *}", "idle", "busy"),
            row("cost per month", "${dollars per month, *}", "idle", "busy"),
        ]
    },
}


def fill_page(page: str, results: dict) -> str:
    """The tables of a part without results have no rows."""
    tables = tables_of_runs(results)
    for name in PARTS:
        tables |= tables_of(name, results.get(name, {}).get("figures"))
    marked = re.compile(r"<!-- table: (\S+) -->.*?<!-- end -->", re.DOTALL)
    if unmatched := tables.keys() ^ set(marked.findall(page)):
        raise SystemExit(f"page: only one of the page and {__file__} has these tables: {', '.join(sorted(unmatched))}")
    return marked.sub(lambda it: f"<!-- table: {it[1]} -->\n\n{tables[it[1]]}\n<!-- end -->", page)


def tables_of(part: str, figures: Figures | None) -> dict[str, str]:
    return {
        name: markdown(header, [re.sub("{(.*?)}", lambda it: number(figures[it[1]]), line) for line in rows if figures])
        for name, (header, *rows) in PARTS[part].items()
    }


def tables_of_runs(results: dict) -> dict[str, str]:
    origins = sorted({f"{it['commit'][:8]} | {it['machine']}" for it in results.values()})
    peers = {name: version for it in results.values() for name, version in it["peers"].items()}
    versions = [f"{name} | {version}" for name, version in sorted(peers.items())]
    return {"origin": markdown("commit | machine", origins), "peers": markdown("peer | version", versions)}


def markdown(header: str, rows: list[str]) -> str:
    return f"| {header} |\n{'|---' * (header.count('|') + 1)}|\n" + "".join(f"| {it} |\n" for it in rows)


def number(value: float) -> str:
    """Counts are exact. Other figures have three digits, or two if they are below 1."""
    if isinstance(value, int):
        return f"{value:,}"
    return f"{float(f'{value:.{2 if value < 1 else 3}g}'):,.10g}"
