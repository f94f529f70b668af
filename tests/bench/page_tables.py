"""The tables of docs/reference/benchmarks.md. Each stands between `<!-- table: NAME -->` and `<!-- end -->`."""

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
            latency("1 x 30, during {events per second during reads} events a second", "1x30 ingesting"),
            latency("1000 x 10, during the same", "1000x10 ingesting"),
        ]
    },
    "feast": {
        "python": [
            "read | the client | Feast with the plugin | Feast with Redis | Redis alone | differing values",
            row("50 x 60", "{ms, *} ms", "client", "plugin", "feast_redis", "redis") + " | {differing}",
        ]
    },
    "ingest": {
        "events": [
            "figure | featuregrid | polling alone",
            "CPU per event | {CPU µs per event} µs | {CPU µs per event for polling alone} µs",
            "events a second | {events per second} | {events per second for polling alone}",
        ]
    },
    "flink": {
        "flink": [
            "CPU time | featuregrid | Flink | differing values",
            beside("a million events, tumbling windows of five minutes", "5m", "flink"),
            beside("50,000 events, windows of an hour that slide by a minute", "1h", "flink"),
        ]
    },
    "freshness": {
        "freshness": [
            "from producing an event | p50 | p99",
            latency("to a reply that counts it", "node"),
            latency("to its arrival at a plain consumer", "consumer"),
        ]
    },
    "grid": {
        "takeover": [
            "figure | result",
            "after `kill -9` of a node, until another reports it as down | {s until a kill is detected} s",
            "until the others own all of its ranges | {s until the takeover} s",
            "ranges that the join moves, relative to the minimum | {ranges that a join moves, relative to the minimum}",
        ],
        "cluster-cpu": [
            "CPU of all nodes together | 1 node | 2 nodes | 3 nodes",
            row("per event, at 5,000 events a second", "{CPU ms per event, *} ms", 1, 2, 3),
            row("per read of 30 features", "{CPU ms per read, *} ms", 1, 2, 3),
        ],
        "cluster-reads": [
            "read from three nodes | p50 | p99",
            latency("1 x 30, at a node with a replica", "1x30 at a holder"),
            latency("1 x 30, at a node without one", "1x30 one hop"),
            latency("1 x 30, through the Rust client", "1x30 smart client"),
            latency("1000 x 10, not packed, at a node with their replicas", "1000x10 at a holder"),
            latency("1000 x 10, not packed, at a node without them", "1000x10 one hop"),
        ],
        "production": [
            "figure | 3 nodes | 8 nodes",
            row("CPU of an idle node", "{cores of an idle node, *} cores", 3, 8),
            row("CPU per event", "{CPU ms per event at full speed, *} ms", 3, 8),
            row("of that for the event history", "{CPU ms per event for the history, *} ms", 3, 8),
        ],
    },
    "durable": {
        "snapshots": [
            "figure | result",
            "from a start in an empty folder to the first read | {s until the first read} s",
            "until the events of the missed minute are applied | {s until all events are applied} s",
            "CPU of ingest, relative to a run without snapshots | {CPU of ingest, relative to none}",
            "p99 of reads, relative to a run without snapshots | {p99 of reads, relative to none}",
            "p99 of the time that a row or a read waits for a snapshot | {p99 ms of a wait for a snapshot} ms",
            "requests and bytes to the object store, per minute | {requests per minute}, {MiB per minute} MiB",
            "their list price for S3 Standard in us-east-1, without storage | ${dollars per month} a month",
        ]
    },
    "memory": {
        "memory": [
            "figure | result",
            "an entity with count and sum over six windows | {bytes, count and sum} bytes",
            "an entity with five statistics over six windows | {bytes, full statistics} bytes",
            "one user with 30 features who gets all events | {bytes, one hot entity} bytes",
            "growth with five million event ids, after the time for which they are kept | {% of growth with event ids} %",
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
            "records | changes per CPU second | bytes of a record | bytes of state per row",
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
            row("CPU per event, with its share of the snapshots", "{CPU µs per event, *} µs", "few", "many"),
            row("p99 of a read, without gRPC", "{p99 ms of a read, *} ms", "few", "many"),
            row(
                "peak of resident memory, relative to the budget",
                "{peak memory, relative to the budget, *}",
                "few",
                "many",
            ),
            row("start in an empty folder", "{s of a start, *} s", "few", "many"),
        ]
    },
    "pathway": {
        "pathway": [
            "CPU time | featuregrid | Pathway | differing values",
            beside("120,000 events, tumbling windows of five minutes", "5m", "pathway"),
            beside("2,000 events, windows of an hour that slide by a minute", "1h", "pathway"),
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
