"""Training sets on Spark equal those of one machine. The tests share one cluster, because its start takes long."""

import functools
import json
import random
import shutil
import sys
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from basket_history import DEFINITIONS, HOURS, PARTITIONS, STRICT, VIEWS
from derived_shop import DAY, HOUR, WHOLE, DerivedShop, await_repair, client_of, now, text_of
from derived_shop import VIEWS as SHOP_VIEWS
from list_shop import merged
from list_workload import VIEWS as LIST_VIEWS
from list_workload import ListWorkload
from priced_payments import PRICES, PricedPayments, looking_up, payment, price
from servers import PATIENCE_SECONDS, Servers, run, until
from spark_cluster import KIND
from spark_lab import SparkLab, assert_same
from stored_history import StoredHistory, replies_between_imports

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

EVENTS = 1_000_000
ROWS = 50_000
MODES = ["as-known", "as-happened"]
EXACT = {"features": VIEWS, "decimals": "exact"}
# Groups of two files, so each partition has two.
LARGE = EXACT | {"group_records": EVENTS // 8 // HOURS // PARTITIONS * 3 // 2, "part_rows": ROWS // 3 + 1}
FLAT = DEFINITIONS.replace("    explode: items\n", "").replace("items.", "")


@pytest.fixture(scope="module")
def lab():
    with Servers() as servers:
        yield SparkLab(servers)


@pytest.fixture(scope="module")
def small(lab):
    return lab.history(8_000, 800)


@pytest.fixture(scope="module")
def large(lab):
    return lab.history(EVENTS, ROWS)


@pytest.fixture(scope="module")
def expected(lab, large):
    return functools.cache(lambda known: lab.on_one_machine(STRICT, large.url, large.spine, known=known, **EXACT))


def assert_has_every_case(table, report):
    assert report["late"] > 0 and report["duplicate"] > 0
    assert {"PRESENT", "NOT_FOUND", "OUT_OF_RANGE"} <= set(table["total_10m__status"].to_pylist())
    assert any("rounded" in flags for flags in table["flags"].drop_null().to_pylist())
    assert all(table[name].null_count < len(table) for name in ("share", "large", "category", "last_category"))


def assert_read_once_per_round(lab, history):
    """The second round needs only the table."""
    assert len(reads := lab.reads(history)) > HOURS * PARTITIONS and set(reads) == {1}
    assert lab.reads(history, "merchants") == [2]


@pytest.mark.quick
def test_small_history_gives_the_table_of_one_machine_and_is_read_once_per_round(lab, small):
    wanted = lab.on_one_machine(STRICT, small.url, small.spine, features=VIEWS)
    assert_has_every_case(*wanted)
    found = lab.on_spark(STRICT, small.url, small.spine, features=VIEWS, buckets=2, group_records=200, part_rows=400)
    assert_same(found, wanted)
    assert_read_once_per_round(lab, small)


def test_executors_get_several_files_with_variables_and_keep_the_order_of_a_service(lab, small):
    wanted = lab.on_one_machine(STRICT, small.url, small.spine, features=[VIEWS[1], VIEWS[0]])
    files = [STRICT, {"variables": ["FIRST"], "feature_services": {"model": ["${FIRST}", VIEWS[0]]}}]
    assert_same(lab.on_spark(files, small.url, small.spine, service="model", variables={"FIRST": VIEWS[1]}), wanted)


@pytest.mark.quick
def test_error_of_a_task_is_raised_without_a_stack_of_java(lab, small):
    spine = lab.frame(small.spine).selectExpr("user_id", "as_of", "'cheap' AS price")
    with pytest.raises(lab.package.ProgramFailed, match="spine.*`price`") as raised:
        lab.training_set(STRICT, small.url, spine, features="spend")
    assert "org.apache" not in str(raised.value) and raised.value.__suppress_context__


@pytest.mark.parametrize("buckets", [1, 7, 64])
@pytest.mark.parametrize("known", MODES)
def test_a_million_events_give_the_table_of_one_machine_and_are_read_once_per_round(
    lab, large, expected, known, buckets
):
    wanted = expected(known)
    assert wanted[1]["records"] > large.records and len(wanted[0]) == ROWS
    assert_has_every_case(*expected("as-known"))
    # With one bucket, this is also the test of a key that has half of the events and does not fit into memory.
    memory = "128MiB" if buckets == 1 else "512MiB"
    found = lab.on_spark(STRICT, large.url, large.spine, known=known, buckets=buckets, memory=memory, **LARGE)
    assert_same(found, wanted)
    assert_read_once_per_round(lab, large)
    assert found[1]["spilled_bytes"] > 0 or buckets > 1


def test_one_machine_with_32_mib_reads_each_file_once_per_round(lab, large, expected):
    table, report = lab.on_one_machine(STRICT, large.url, large.spine[::3], memory="32MiB", **EXACT)
    assert report["spilled_bytes"] > 0
    assert_read_once_per_round(lab, large)
    wanted, wanted_report = expected("as-known")
    assert_same((table, report), (wanted[::3], wanted_report), counts="records late routed")


def test_lists_vectors_and_a_view_without_keys_have_the_served_bits(lab, servers):
    now = datetime.now(UTC)
    shop = ListWorkload(servers.path("lists"), end=now)
    spine = pq.read_table(shop.spine)
    spine = spine.append_column("row", pa.array(range(len(spine))))
    settings = servers.write("settings.yaml", f"connections: {{ exports: {{ url: '{shop.folder.as_uri()}' }} }}")
    with lab.package.LocalNode(shop.definitions, flags={"config": settings}, timeout=PATIENCE_SECONDS) as node:
        node.sync_table("embeddings", timeout=PATIENCE_SECONDS)
        token = node.push_many("purchases", shop.purchases).token
        served = node.get(LIST_VIEWS, spine, as_of=now, at_least=token)
    events = {"purchases": lab.session.read.parquet(str(shop.purchases)), "embeddings": shop.embeddings}
    options = {"features": LIST_VIEWS, "known": "as-happened", "lists": "native", "buckets": 3, "part_rows": 150}
    table, _ = lab.on_spark(shop.definitions, events, spine, **options)
    assert len(served[0]["recent_price"]) == 200 and None in served[0]["recent_price"] and served[0]["items"] > 1000
    expected = served.to_arrow()
    for name, statuses in served.status.items():
        # Unlike equality, the text tells 0.0 from -0.0.
        is_same = repr(table[name].to_pylist()) == repr(expected[name].to_pylist())
        assert is_same and table[f"{name}__status"].to_pylist() == statuses and "PRESENT" in statuses, name


def test_groups_are_decoded_again_if_the_definitions_find_other_event_times(lab, small):
    definitions = STRICT.replace("event_timestamp: ts", "event_timestamp: sent")
    wanted = lab.on_one_machine(definitions, small.url, small.spine, features="spend")
    found = lab.on_spark(definitions, small.url, small.spine, features="spend", buckets=2, group_records=1)
    assert_same(found, wanted)
    assert max(lab.reads(small)) == 2


@pytest.mark.parametrize("known", MODES)
def test_frame_replaces_the_history_of_a_table(lab, small, known):
    # Of two rows of a key, the later one counts.
    names = [*small.categories] * 2
    merchants = pa.table({"merchant_id": names, "category": [f"new{number}" for number in range(len(names))]})
    halves = lab.frame(merchants[: len(names) // 2]).union(lab.frame(merchants[len(names) // 2 :]))
    options = {"features": "merchants", "known": known}
    wanted = lab.on_one_machine(STRICT, [small.url, f"merchants={lab.file(merchants)}"], small.spine, **options)
    assert_same(lab.on_spark(STRICT, [small.url, {"merchants": halves}], small.spine, **options), wanted)
    assert wanted[0]["category"].null_count < len(small.spine)


def flat_events(history, count):
    """In no order of time. The last tenth repeats the ids of the first."""
    draw = random.Random(2)
    events = [
        {
            "id": number % (count * 9 // 10),
            "user_id": f"u{number % 50}",
            "merchant_id": history.merchant(),
            "amount": Decimal(draw.randrange(10_000)).scaleb(-2),
            "note": f"n{number}",
            "ts": datetime.fromtimestamp(history.begin + draw.randrange(HOURS * 3600), UTC),
        }
        for number in range(count)
    ]
    return pa.Table.from_pylist(events)


def test_events_as_a_frame_give_the_values_of_the_same_parquet_files(lab, small, monkeypatch):
    events = flat_events(small, 30_000)
    (folder := lab.servers.path("events")).mkdir()
    for part in range(3):
        pq.write_table(events.slice(part * 10_000, 10_000), folder / f"{part}.parquet")
    spine = small.spine.drop_columns(["tokens"])
    options = {"features": ["spend", "sales"], "known": "as-happened"}
    wanted = lab.on_one_machine(FLAT, {"baskets": folder}, spine, **options)
    assert wanted[1]["duplicate"] > 0
    # In the order of the files, which decides among events of the same time. One partition is empty.
    first, second, third = (lab.session.read.parquet(str(file)) for file in sorted(folder.iterdir()))
    frame = first.union(first.where("id < 0")).union(second).union(third)
    assert_same(lab.on_spark(FLAT, {"baskets": frame}, spine, **options), wanted)
    assert lab.steps()["decode"] == 3
    monkeypatch.chdir(folder.parent)
    assert_same(lab.on_spark(FLAT, {"baskets": folder.name}, spine, **options), wanted)


def test_labels_keep_their_types_and_only_the_table_stays_persisted(lab, small):
    labels = [
        "CAST(row AS SHORT) AS `a.b`",
        "map('k', array(as_of)) AS data",
        "named_struct('x', 1.5BD, 'y', DATE '2026-01-01') AS target",
        "CAST(user_id AS BINARY) AS step",
        "TIMESTAMP_NTZ '2026-01-01 12:00:00' AS local",
    ]
    spine = lab.frame(small.spine).selectExpr("merchant_id", "CAST(as_of AS TIMESTAMP_NTZ) AS at", *labels)
    options = {"features": "sales", "as_of_column": "at", "prefix": "f_", "full_names": True, "status": False}
    with pytest.warns(lab.package.DataWarning, match="`at` has no time zone"):
        empty = lab.training_set(STRICT, small.url, spine.limit(0), **options)
    spine.persist()
    table = lab.training_set(STRICT, small.url, spine, known="as-happened", zone="Asia/Kolkata", **options)
    assert table.dtypes == empty.dtypes == [*spine.dtypes, ("f_sales__large", "bigint")] and empty.count() == 0
    lab.forget()
    rows = table.orderBy("`a.b`").collect()
    assert [row[:-1] for row in rows] == [tuple(row) for row in spine.orderBy("`a.b`").collect()]
    assert any(row[-1] for row in rows) and not lab.steps() and spine.storageLevel.useMemory
    for frame in (table, empty, spine):
        frame.unpersist()
    assert_nothing_is_persisted(lab)


def assert_nothing_is_persisted(lab):
    assert lab.session._jsparkSession.sharedState().cacheManager().isEmpty()


def test_client_stands_for_its_definitions_and_writes_its_history_on_request(lab):
    definitions = lab.servers.write("flat.yaml", FLAT[: FLAT.index("tables:")])
    store = f"{lab.s3.url}/pushed"
    node = lab.servers.node("--definitions", definitions, "--store", store, "--history-every", "1h").ready()
    with lab.package.Client(node.address, timeout=120) as client:
        pushed = client.push("baskets", {"id": 1, "user_id": "u1", "amount": 5, "ts": datetime.now(UTC)})
        served = client.get("spend", [{"user_id": "u1", "price": 1}], at_least=pushed.token)
        spine = pa.Table.from_pylist([{"row": 0} | row for row in served.spine()])
        table, _ = lab.on_spark(client, store, spine, features="spend", wait=300)
    node.stop()
    assert table.select(list(served[0])).to_pylist() == [dict(served[0])] and served[0]["total_24h"] == 5


def test_bad_input_is_refused_before_an_event_is_read(lab, small):
    fg, spine = lab.package, lab.frame(small.spine)
    ahead = spine.selectExpr("user_id", "as_of + INTERVAL 2 DAYS AS as_of")
    frame = lab.frame(flat_events(small, 10))
    happened = {"definitions": FLAT, "known": "as-happened"}
    cases = [
        ({"definitions": STRICT.replace("sum: amount", "sum: amont")}, fg.DefinitionsError, "amont"),
        ({"spine": spine.drop("user_id")}, fg.InvalidRequest, "column `user_id` is missing"),
        ({"spine": spine.drop("as_of")}, fg.InvalidRequest, "`as_of` is missing.*`as_of_column`"),
        ({"spine": spine.withColumnRenamed("row", "mean")}, fg.InvalidRequest, "`mean` would be overwritten"),
        ({"spine": small.spine}, fg.InvalidRequest, "spine.*createDataFrame"),
        ({"spine": ahead}, fg.IncompleteHistory, f"wait=600.*{len(small.spine)} rows"),
        ({"features": "spent"}, fg.NotFound, "did you mean `spend`"),
        ({"buckets": 0}, fg.InvalidRequest, "`buckets` is 0"),
        ({"memory": "1KiB"}, fg.ProgramFailed, "`part_rows`.*`memory`"),
        ({"events": {"baskets": frame}}, fg.InvalidRequest, 'known="as-happened"'),
        ({"events": frame.drop("ts")} | happened, fg.InvalidRequest, "column `ts` is missing"),
        ({"events": "s3://missing/shop"}, fg.ProgramFailed, "the bucket does not exist"),
    ]
    usual = {"definitions": STRICT, "events": small.url, "spine": spine, "features": "spend"}
    for arguments, error, message in cases:
        lab.forget()
        with pytest.raises(error, match=message):
            lab.training_set(**usual | arguments)
        assert not any(lab.reads(small)) and not lab.steps()["decode"]
    assert_nothing_is_persisted(lab)


def test_warnings_of_the_program_and_of_executors_are_issued_on_the_driver(lab, small):
    ahead = lab.frame(small.spine).selectExpr("user_id", "CAST(as_of + INTERVAL 2 DAYS AS STRING) AS as_of")
    with pytest.warns(lab.package.DataWarning) as caught:
        lab.training_set(STRICT, small.url, ahead, features="spend", incomplete="allow", part_rows=400).unpersist()
    for text in ("their values may lack events", "`as_of` has no time zone", "records are late"):
        assert [it.filename for it in caught if text in str(it.message)] == [__file__]


def test_missing_request_value_is_named_one_time(lab, small):
    spine = lab.frame(small.spine).drop("price")
    with pytest.warns(lab.package.DataWarning) as caught:
        lab.training_set(STRICT, small.url, spine, features="spend", part_rows=400).unpersist()
    assert sum("no column for the request value `price`" in str(it.message) for it in caught) == 1


def test_executors_without_the_program_or_the_package_of_the_driver_are_refused(lab, small, monkeypatch):
    (old_program := lab.servers.write("old", "#!/bin/sh\necho featuregrid 0.0.1\n")).chmod(0o755)
    old_package = shutil.copytree(Path(lab.package.__file__).parents[1], lab.servers.path("package"))
    (old_package / "featuregrid.dist-info/METADATA").write_text("Name: featuregrid\nVersion: 0.0.1\n")
    for variable, value, message in [
        ("FEATUREGRID_PROGRAM", lab.servers.path("missing"), "on an executor.*not an executable file"),
        ("FEATUREGRID_PROGRAM", old_program, "on an executor.*`featuregrid 0.0.1`.*install the platform wheel"),
        ("PYTHONPATH", old_package, "an executor has featuregrid 0.0.1.*install"),
        ("PYTHONPATH", lab.servers.path("nothing"), "an executor cannot import featuregrid.*install"),
    ]:
        lab.forget()
        with monkeypatch.context() as patch, pytest.raises(lab.package.ProgramNotFound, match=message):
            patch.setitem(lab.session.sparkContext.environment, variable, str(value))
            lab.training_set(STRICT, small.url, lab.frame(small.spine), features="spend")
        assert not any(lab.reads(small))


def test_damaged_file_fails_the_job_and_is_named(lab, small):
    file = max(small.files.glob("history/source=baskets/**/*.parquet"))
    content = file.read_bytes()
    file.write_bytes(content[: len(content) // 2].ljust(len(content)))
    try:
        with pytest.raises(lab.package.ProgramFailed, match=file.name):
            lab.training_set(STRICT, small.url, lab.frame(small.spine), features="spend")
    finally:
        file.write_bytes(content)
    assert_nothing_is_persisted(lab)


def test_package_does_not_import_pyspark(lab):
    paths = [Path(lab.package.__file__).parents[1], Path(sys.modules["pyspark"].__file__).parents[1]]
    script = "import featuregrid, sys; assert 'pyspark' not in sys.modules"
    run(sys.executable, "-c", script, env={"PYTHONPATH": ":".join(map(str, paths))})


# --- derived sources

KNOWN = {"features": list(SHOP_VIEWS), "decimals": "exact"}
HAPPENED = KNOWN | {"known": "as-happened"}
# Each key is the result of the lookup before, and the last lookup reads a view of another derived source.
CHAIN = """sources:
  compared:
    from: payments
    with:
      own: { view: visits, wait: 10m }
      shop: { view: guests, key: { merchant_id: own.last_merchant }, wait: 10m }
      guest: { view: visits, key: { user_id: shop.last_user }, wait: 10m }
      other: { view: rich_guests, key: { merchant_id: guest.last_merchant }, wait: 10m }
    fields: { others: other.rich }
feature_views:
  visits: { entity: user, source: payments, features: { last_merchant: { last: merchant_id, window: 5m, hop: 1m } } }
  guests: { entity: merchant, source: payments, features: { last_user: { last: user_id, window: 2m, hop: 1m } } }
  rich_guests: { entity: merchant, source: enriched, features: { rich: { count: true, where: is_above, window: 1h } } }
  company: { entity: user, source: compared, features: { company: { sum: others, window: lifetime } } }
"""


def numbered(rows):
    return pa.Table.from_pylist(
        [row | {"row": at, "as_of": datetime.fromisoformat(row["as_of"])} for at, row in enumerate(rows)]
    )


def merchants_of(shop):
    return pa.Table.from_pylist(
        [
            {"merchant_id": merchant, "since": datetime.fromtimestamp(since / 1000, UTC), "category": category}
            for merchant, since, category in shop.rows
        ]
    )


def in_halves(lab, table):
    """Each partition has rows of all keys and times."""
    return lab.frame(table[::2]).union(lab.frame(table[1::2]))


def assert_gives(shop, found, expected):
    table, _ = found
    assert shop.by_key(table.to_pylist()) == expected and table["flags"].null_count == len(table)


def test_frames_of_100_000_payments_and_of_dated_merchants_give_the_values_of_duckdb(lab, servers):
    shop = DerivedShop(servers, users=500)
    events = {"payments": pa.Table.from_pylist(shop.past(100_000, 40 * DAY)), "merchants": merchants_of(shop)}
    frames = {name: in_halves(lab, table) for name, table in events.items()}
    spine = numbered(shop.spine())
    # With this memory, tasks take their events and their reads in several batches.
    found = lab.on_spark(WHOLE, frames, spine, buckets=3, memory="32MiB", **HAPPENED)
    assert lab.steps()["answer"] == 3
    assert_gives(shop, found, shop.expected())
    assert_same(found, lab.on_one_machine(WHOLE, events, spine, **HAPPENED))


def test_files_of_one_source_see_each_other_and_a_frame(lab, servers):
    shop = DerivedShop(servers)
    payments = pa.Table.from_pylist(shop.past(1_000, 40 * DAY))
    events = {"payments": [lab.file(payments[:400]), lab.file(payments[400:])]}
    events["merchants"] = lab.frame(merchants_of(shop))
    assert_gives(shop, lab.on_spark(WHOLE, events, numbered(shop.spine()), buckets=2, **HAPPENED), shop.expected())


def test_four_rounds_with_waits_and_a_chain_give_the_table_of_one_machine(lab, servers):
    shop = DerivedShop(servers, merged(WHOLE, CHAIN))
    events = {"payments": pa.Table.from_pylist(shop.past(1_000, 6 * HOUR)), "merchants": shop.merchants}
    spine, options = numbered(shop.spine()), HAPPENED | {"features": ["company", "habits"]}
    wanted = lab.on_one_machine(shop.file, events, spine, **options)
    assert all(wanted[0]["company"].to_pylist())
    events["payments"] = in_halves(lab, events["payments"])
    assert_same(lab.on_spark(shop.file, events, spine, buckets=2, **options), wanted)


def test_store_gives_its_recorded_lookups_and_changed_ones_are_computed(lab, servers):
    shop = DerivedShop(servers)
    shop.start()
    shop.import_until(HOUR, shop.past(1_000, 40 * DAY, 2 * HOUR))
    for _ in range(3):
        shop.send(shop.present(50))
        await_repair(shop.node)
        [store] = shop.history()
    with client_of(shop.node) as client:
        served = client.get(list(SHOP_VIEWS), shop.keys()).spine()
    shop.history()
    shop.node.stop()
    # The token of a push has only the offsets of the parent.
    for row in served[::2]:
        row["tokens"] = row["tokens"].replace("enriched", "payments")
    spine = numbered(served)

    for days, is_computed in [(30, False), (3, True)]:
        definitions = WHOLE.replace("30d", f"{days}d")
        found = lab.on_spark(definitions, store, spine, buckets=2, group_records=1, **KNOWN)
        assert ("answer" in lab.steps()) == is_computed
        assert_gives(shop, found, shop.expected(days=days))
        assert_same(found, lab.on_one_machine(definitions, store, spine, **KNOWN))

    shop.write_merchants(shop.moving_merchants())
    events = [store, {"merchants": lab.frame(merchants_of(shop))}]
    assert_gives(shop, lab.on_spark(WHOLE, events, spine, buckets=2, **KNOWN), shop.expected())


def test_lookups_are_flagged_by_the_end_that_the_history_had_before_it_was_listed(lab, servers, monkeypatch):
    shop = PricedPayments(servers, lab.kafka)
    shop.store = f"{lab.s3.url}/growing"
    shop.prices.produce([price("tea", 1)])
    shop.start(PRICES)
    shop.sync("prices")
    shop.write_history()
    earlier_end = (lab.s3.files / "growing/ends/history").read_bytes()

    paid_at = now() + 1
    shop.payments.produce([payment(paid_at)])
    definitions = shop.define(PRICES, looking_up("prices", "price", wait="0s")).read_text()
    job = (definitions, shop.store, numbered([{"user": "u1", "as_of": text_of(paid_at + 1)}]))
    options = {"features": ["found"], "known": "as-happened", "incomplete": "allow"}

    def is_exact():
        shop.write_history()
        [row] = lab.on_one_machine(*job, **options)[0].to_pylist()
        return row["total"] == 1 and not row["flags"]

    until("the history has the payment and all prices", is_exact)
    shop.node.stop()

    def grow_during_the_job(request, body, forward=lab.proxy.forward):
        status, headers, content = forward(request, body)
        is_earlier = request.path.split("?")[0].endswith("/ends/history") and "decode" not in lab.steps()
        return status, headers, earlier_end if is_earlier else content

    monkeypatch.setattr(lab.proxy, "forward", grow_during_the_job)
    [row] = lab.on_spark(*job, buckets=2, **options)[0].to_pylist()
    assert "inexact_input" in str(row["flags"])


def test_missing_table_and_events_of_the_derived_source_are_refused(lab, servers):
    shop = DerivedShop(servers)
    frame = lab.frame(pa.Table.from_pylist(shop.past(10, DAY)))
    for events, message in [
        ({"enriched": frame}, "`enriched` is derived from `payments`"),
        ({"payments": frame}, "lacks the source `merchants`"),
        (shop.files()[:1], "`enriched` looks up `merchants`, for which there is no input"),
    ]:
        with pytest.raises(lab.package.Error, match=message):
            lab.on_spark(WHOLE, events, numbered(shop.spine()), **HAPPENED)


# --- lost executors and files


@pytest.mark.skipif(KIND == "connect", reason="the answers are a local checkpoint there")
def test_answers_of_a_lost_executor_are_computed_again(lab, servers):
    shop = DerivedShop(servers)
    payments = in_halves(lab, pa.Table.from_pylist(shop.past(1_000, 40 * DAY)))
    due = [lab.plant("executor", step) for step in ("answer", "queries")]
    events = {"payments": payments, "merchants": shop.merchants}
    assert_gives(shop, lab.on_spark(WHOLE, events, numbered(shop.spine()), buckets=2, **HAPPENED), shop.expected())
    assert not any(file.exists() for file in due)


def test_kills_of_an_executor_in_each_step_and_of_the_program_change_nothing(lab, large, expected):
    """It is the last test, because new executors are slow at first."""
    wanted = expected("as-known")
    due = [lab.plant("executor", step) for step in ("keys", "decode", "queries", "clocks", "replay", "table")]
    due.append(lab.plant("program", "decode"))
    assert_same(lab.on_spark(STRICT, large.url, large.spine, buckets=7, **LARGE), wanted)
    assert not [file.name for file in due if file.exists()]


def test_replies_see_the_appends_of_their_time_and_lost_files_are_flagged(lab):
    history, replies = replies_between_imports(lab.servers)
    spine = pa.Table.from_pylist(
        [
            {"row": number, "user": "u1", "as_of": datetime.fromisoformat(reply["effective_instant"])}
            | {"tokens": json.dumps(reply["tokens"]), "control_index": reply["control_index"]}
            for number, reply in enumerate(replies)
        ]
    )
    train = functools.partial(lab.on_spark, history.definitions, f"file://{history.store}", spine, group_records=1)
    with pytest.warns(UserWarning, match="4 rows were served before an import that replaced events"):
        table, _ = train()
    assert table["spend"].to_pylist() == [657_320] * 4 + [57_320, 657_320] and table["flags"].null_count == 6

    (victim := history.files()[-1]).unlink()
    with pytest.raises(lab.package.ProgramFailed, match=f"{victim.name} is gone"):
        train()
    table, _ = train(allow_gap=True)
    assert table["spend"].to_pylist()[-2:] == [57_300, 657_300]
    assert all("partial_coverage" in flags for flags in table["flags"].to_pylist())


def test_file_that_is_lost_between_two_groups_is_named(lab):
    history = StoredHistory(lab.servers)
    history.push(1, 20, 300)
    spine = pa.Table.from_pylist([{"row": 0, "user": "u1", "as_of": (now := datetime.now(UTC))}])
    store = f"file://{history.store}"
    train = functools.partial(lab.on_spark, history.definitions, store, spine, known="as-happened", group_records=1)
    assert history.train([{"user": "u1", "as_of": now.isoformat()}], "--known", "as-happened").values() == [321]

    (victim := history.files()[-2]).unlink()
    with pytest.raises(lab.package.ProgramFailed, match=f"{victim.name} is gone"):
        train()
    table, _ = train(allow_gap=True)
    assert table["spend"].to_pylist() == [301] and "partial_coverage" in table["flags"].to_pylist()[0]
    with pytest.warns(UserWarning, match="status=False hides the flag partial_coverage"):
        table, _ = train(allow_gap=True, status=False)
    assert table["spend"].to_pylist() == [301] and not any("flags" in name for name in table.column_names)
