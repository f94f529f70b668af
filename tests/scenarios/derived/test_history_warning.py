"""A derived source needs event histories, even if the node is configured to write none."""

import pytest

from priced_payments import PricedPayments, looking_up


@pytest.mark.parametrize("has_history", [False, True])
def test_new_derived_source_warns_only_if_the_history_is_off(servers, kafka, has_history):
    shop = PricedPayments(servers, kafka)
    node = servers.node(*shop.flags(), "--ranges", 2, "--history-every", "1s" if has_history else "off").ready()
    planned = node.command("plan", shop.define(looking_up("latest", "amount")))
    assert ("although `history.every` is off" in planned.stdout + planned.stderr) != has_history
