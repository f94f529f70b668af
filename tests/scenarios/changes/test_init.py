"""`init` aggregates the rows of a topic of Debezium, if they have an entity and a time."""

import pytest
import yaml

from changing_orders import AvroConverter, JsonConverter, OrderShop
from derived_shop import DAY
from servers import ROOT, featuregrid, json_lines
from shop_tables import read

RECORDED = ROOT / "tests/data/debezium/orders.jsonl"


@pytest.mark.parametrize("converter", [JsonConverter, AvroConverter])
def test_proposed_view_has_the_current_rows(servers, kafka, converter):
    shop = OrderShop(servers, kafka, converter)
    orders = shop.orders
    for id, total, age in [(1, 100.5, 400 * DAY), (2, 10.5, 2 * DAY), (3, 20.5, 2 * DAY), (4, 7.5, 2 * DAY)]:
        shop.send(orders.insert(id, total, age, merchant_id=f"m{id}"))
    shop.send(orders.update(2, total=15.5) + orders.update(3, customer_id="c2") + orders.delete(4))
    file = servers.path("proposed.yaml")
    flags = ["--brokers", kafka.address, "--name", "orders", *shop.converter.flags]
    done = featuregrid("init", shop.topic.name, *flags, "-o", file)
    assert "featuregrid tables sync orders" in done.stdout and "warning" not in done.stderr
    assert featuregrid("validate", file).stderr == ""
    featuregrid("test", file)

    node = shop.start(file.read_text())
    shop.sync()
    values = read(node, "customer_orders", customer_id="c1")
    assert [values[it] for it in ("rows_30d", "rows_lifetime", "total_mean_lifetime")] == [1, 2, 58]
    assert node.total("dead_lettered") == 0


def test_decimals_of_the_real_connector_are_aggregated(servers):
    file = servers.path("proposed.yaml")
    assert "featuregrid import" not in featuregrid("init", RECORDED, "-o", file).stdout
    featuregrid("test", file)
    spine = servers.write_lines("spine.jsonl", [{"customer_id": "c2", "as_of": "2027-01-02T00:00:00Z"}])
    [row] = json_lines(featuregrid("eval", file, "--events", RECORDED, "--spine", spine).stdout)
    assert [row["features"][it] for it in ("rows_lifetime", "total_mean_lifetime")] == [1, 20]


def test_table_is_written_on_request():
    definitions = yaml.safe_load(featuregrid("init", RECORDED, "--table", "-o", "-").stdout)
    assert list(definitions["tables"]) == ["orders"] and "sources" not in definitions
