"""Three orders that are corrected, moved, repeated, deleted and cancelled: on nodes, in their history, and in files."""

import csv
import json
from dataclasses import dataclass

import pytest

from changing_orders import EXAMPLE, Change, Orders, OrderShop
from derived_shop import DAY, MINUTE, now, text_of
from one_view import evaluate_files
from past_payments import write_history
from servers import json_lines, result_of
from shop_tables import read

FEATURES = ["orders_1h", "spend_1h", "spend_lifetime", "open"]
NOT_FOUND = ["NOT_FOUND"] * 4
MOVED = [1, 20, 20, 1]


@dataclass(frozen=True)
class Step:
    """Changes, and the values of two customers after them."""

    changes: list
    c1: list
    c2: list


def steps(orders):
    orders.insert(1, 100, 400 * DAY, status="paid")
    orders.insert(2, 10)
    orders.insert(3, 20)
    return [
        Step(orders.snapshot(), [2, 30, 130, 2], NOT_FOUND),
        Step(paid := orders.update(2, status="paid", total=15), [2, 35, 135, 1], NOT_FOUND),
        Step(moved := orders.update(3, customer_id="c2"), [1, 15, 115, 0], MOVED),
        Step(paid + moved + orders.snapshot(), [1, 15, 115, 0], MOVED),
        Step(orders.delete(1), [1, 15, 15, 0], MOVED),
        Step(orders.update(2, status="cancelled"), NOT_FOUND, MOVED),
    ]


def values_in(rows):
    return [
        [it["status"][name] if it["features"][name] is None else it["features"][name] for name in FEATURES]
        for it in rows
    ]


def write_spine(servers, times):
    return servers.write_lines("spine.jsonl", [{"customer_id": "c1", "as_of": text_of(it)} for it in times])


def assert_served(shop, step):
    for node in shop.nodes:
        for customer, values in ("c1", step.c1), ("c2", step.c2):
            assert read(node, "bought", customer_id=customer) == dict(zip(FEATURES, values, strict=True))


@pytest.mark.quick
def test_pushed_changes_replace_their_rows(servers):
    shop = OrderShop(servers)
    shop.start()
    for step in steps(shop.orders):
        shop.load(step.changes)
        assert_served(shop, step)


def test_three_nodes_and_their_history_have_each_step(servers, kafka, s3):
    shop = OrderShop(servers, kafka)
    nodes = shop.start_cluster(s3)
    times = []
    for step in (example := steps(shop.orders)):
        shop.load(step.changes)
        assert_served(shop, step)
        # `applied_at` is sampled, so it is certain to lie in the past only when it is written.
        write_history(nodes)
        times.append(now())
    output = servers.path("set.jsonl")

    def train(times, *flags, **options):
        files = ["--events", shop.store, "--spine", write_spine(servers, times), "-o", output]
        return result_of("training-set", shop.file, *files, *flags, **options)

    before_first_load = [shop.orders.now - DAY]
    for known in ("as-known", "as-happened"):
        train(times, "--known", known)
        assert values_in(json_lines(output.read_text())) == [step.c1 for step in example], known
        assert train(before_first_load, "--known", known, check=False)["error"]["code"] == "incomplete_history"
        train(before_first_load, "--known", known, "--incomplete", "allow")
        assert "partial_coverage" in json.loads(output.read_text())["flags"]["spend_lifetime"]


@dataclass(frozen=True)
class Logged:
    change: Change
    # Has `log_timestamp`, or nothing.
    members: dict


def logged(changes, millis=None):
    return [Logged(it, {"log_timestamp": text_of(millis)} if millis else {}) for it in changes]


def log_records(servers, log):
    records = (
        {"offset": offset, "key": json.dumps(it.change.key()), "payload": it.change.envelope()} | it.members
        for offset, it in enumerate(log)
    )
    return servers.write_lines("records.jsonl", records)


def csv_columns(servers, log):
    rows = [
        {"order_id": it.change.id, "op": it.change.op or "d"}
        | {f"after.{name}": value for name, value in (it.change.after or {}).items()}
        | it.members
        for it in log
    ]
    with open(path := servers.path("changes.csv"), "w", newline="") as file:
        writer = csv.DictWriter(file, rows[0])
        writer.writeheader()
        writer.writerows(rows)
    return path


def evaluate(servers, events, times, definitions=EXAMPLE):
    file = servers.write("definitions.yaml", definitions)
    done = evaluate_files(file, "--events", f"orders={events}", "--spine", write_spine(servers, times))
    assert done.code == 0, done.messages
    return done


@pytest.mark.quick
@pytest.mark.parametrize("write", [log_records, csv_columns])
def test_change_in_a_file_counts_from_its_log_timestamp(servers, write):
    example = steps(orders := Orders())
    times = [orders.now + number * MINUTE for number in range(len(example))]
    events = write(servers, [it for step, at in zip(example, times, strict=True) for it in logged(step.changes, at)])
    wanted = [step.c1 for step in example]
    assert values_in(evaluate(servers, events, times).rows) == wanted
    assert values_in(evaluate(servers, events, [it - 1 for it in times]).rows) == [NOT_FOUND, *wanted[:-1]]


@pytest.mark.quick
@pytest.mark.parametrize("write", [log_records, csv_columns])
def test_only_the_last_versions_count_without_log_timestamps(servers, write):
    example = steps(orders := Orders())[:4]
    events = write(servers, logged(it for step in example for it in step.changes))
    times = [orders.now - age for age in (401 * DAY, DAY, 0)]
    assert values_in(evaluate(servers, events, times).rows) == [NOT_FOUND, [0, 0, 100, 0], example[-1].c1]


@pytest.mark.quick
def test_log_timestamp_before_that_of_the_previous_version_is_raised(servers):
    orders = Orders()
    log = logged(orders.insert(1, 10), orders.now) + logged(orders.update(1, total=15), orders.now - 2 * MINUTE)
    done = evaluate(servers, log_records(servers, log), [orders.now - MINUTE, orders.now])
    assert done.column("spend_lifetime") == [None, 15] and "log_timestamp" in done.messages


@pytest.mark.quick
def test_flat_payload_with_a_nan_keeps_its_log_timestamp(servers):
    definitions = EXAMPLE.replace("after.", "").replace("from: key, ", "")
    orders = Orders()
    (change,) = orders.insert(1, 10)
    row = change.after | {"op": "c", "other": float("nan"), "log_timestamp": text_of(orders.now + MINUTE)}
    done = evaluate(servers, servers.write_lines("rows.jsonl", [row]), [orders.now, orders.now + MINUTE], definitions)
    assert done.column("spend_lifetime") == [None, 10]


@pytest.mark.quick
def test_flat_payloads_are_identified_by_all_fields_of_the_row_key(servers):
    definitions = EXAMPLE.replace("after.", "").replace("from: key, ", "").replace("[order_id]", "[order_id, status]")
    orders = Orders()
    changes = orders.insert(1, 1) + orders.update(1, total=20) + orders.update(1, status="paid", total=300)
    events = servers.write_lines("rows.jsonl", (it.after | {"op": it.op} for it in changes))
    assert evaluate(servers, events, [orders.now], definitions).column("spend_lifetime") == [320]
