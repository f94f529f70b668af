"""A stored row must be retracted with the schema that it was added with."""

import json

from mock_registry import MockRegistry, avro_record, serialize_avro
from one_view import NOON, definitions, start_node
from servers import WAIT


def test_override_of_a_used_schema_is_refused_also_from_now(servers):
    def orders(form):
        return definitions(format=form, row_key=["user"], event_timestamp="at")

    used = avro_record("Order", user="string", at="string", amount="long", tip="long")
    swapped = avro_record("Order", user="string", at="string", tip="long", amount="long")
    registry = MockRegistry(servers)
    registry.register("s-value", {"schema": json.dumps(used)})
    node = start_node(servers, orders("avro"), *registry.flags).ready()
    row = servers.path("row.avro")
    row.write_bytes(serialize_avro(used, {"user": "u1", "at": NOON, "amount": 5, "tip": 1}, 1))
    node.command("push", "s", "--file", row)
    node.command("tables", "sync", "s")

    changed = servers.write("new.yaml", orders({"avro": {"schemas": {"1": json.dumps(swapped)}}}))
    for flags, cause in (([], "its rows were read with a different schema 1"), (["--from-now"], "needs all its rows")):
        done = node.command("apply", changed, *flags, *WAIT, input="", check=False)
        assert done.returncode == 1 and cause in done.stderr
