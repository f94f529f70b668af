"""Rows that change in the console, in `dlq replay` and `selftest`, and in the Python package."""

from datetime import UTC, datetime, timedelta

import pandas as pd
import pytest

from changing_orders import EXAMPLE, OrderShop
from console_shop import ANY_PORT, console_of, fetch
from servers import PATIENCE_SECONDS, until


def test_rows_are_listed_with_their_keys(servers, package):
    shop = OrderShop(servers)
    shop.define(EXAMPLE)
    shop.nodes = [node := servers.node(*shop.flags(), *ANY_PORT).ready()]
    shop.load(shop.orders.insert(4711, 10) + shop.orders.insert(4712, 20))
    with package.Client(node.address, timeout=PATIENCE_SECONDS) as grid:
        grid.delete_row("orders", '{"id": 4712}')
        grid.sync_table("orders", timeout=PATIENCE_SECONDS)
        report = grid.explain("bought:spend_lifetime", {"customer_id": "c1"}, events=True)
        assert [it["row_key"] for it in report["events"]] == [["4711"]]
        with pytest.raises(package.InvalidRequest, match="`orders` has `row_key`"):
            grid.push_many("orders", [{"op": "d"}])
    text = node.command("explain", "bought:spend_lifetime", "customer_id=c1", "--events").stdout
    assert "row_key" in text and " 4711" in text
    page = fetch(console_of(node) + "explain?view=bought&feature=spend_lifetime&key.customer_id=c1&events=yes").text
    assert "Row key" in page and ">4711<" in page and ">4712<" not in page
    assert "row_key: [order_id]" in fetch(console_of(node) + "catalog?view=orders").text


def test_commands_that_would_replace_rows_say_why_they_do_not(servers, kafka):
    shop = OrderShop(servers, kafka)
    node = shop.start()
    shop.load(shop.orders.insert(1, 10) + shop.orders.insert(2, 20, created_at=None))
    until("the dead letter is listed", lambda: node.json("dlq", "ls"))
    for command in (["dlq", "replay"], ["selftest", "grid", "--push", "orders"]):
        done = node.command(*command, check=False)
        assert done.returncode == 1 and "has `row_key`" in done.stderr
    node.command("dlq", "replay", "--reason", "late")
    node.command("selftest", "grid")


def test_change_in_a_frame_counts_from_its_log_timestamp(package):
    times = [datetime(2026, 3, 5, hour, tzinfo=UTC) for hour in (9, 10, 11)]
    row = {"order_id": 1, "op": "u", "customer_id": "c1", "status": "open", "event_timestamp": times[0]}
    changes = pd.DataFrame([row | {"total": 10}, row | {"total": 15}, {"order_id": 1, "op": "d"}])
    spine = [{"customer_id": "c1", "as_of": it + timedelta(minutes=1)} for it in times]

    def spend(frame):
        return [it["spend_lifetime"] for it in package.evaluate(EXAMPLE, frame, spine)]

    assert spend(changes.assign(log_timestamp=times)) == [10, 15, None]
    with pytest.warns(package.DataWarning, match="no `log_timestamp`"):
        assert spend(changes[:2]) == [15, 15, 15]
