"""`members --wait-for` at a node without gossip."""

import pytest

from servers import PUSH, WAIT


@pytest.mark.quick
def test_waits_for_one_node_and_refuses_more(servers):
    node = servers.node("--definitions", PUSH, "--ranges", 4)
    node.command("members", "--wait-for", 1, *WAIT)
    assert node.online_features(["spend:count_1h"], {"user_id": ["u1"]}) == [[None]]
    refused = node.command("members", "--wait-for", 2, *WAIT, check=False)
    assert refused.returncode == 1 and "--gossip" in refused.stderr
