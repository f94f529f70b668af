"""An unmodified Feast client at Feast's port, and `featuregrid feast import`. tests/servers/peers/feast_plugin tests the plugin."""

import pytest

from forms import sizes
from servers import FRAUD, PROGRAM, featuregrid, peer


@pytest.mark.quick
def test_feast_gets_null_for_an_empty_list_or_histogram():
    result = peer("feast_lists")[-1]
    assert result["rows"] > 1 and result["differing"] == 0


@sizes("events", 20_000, soak=300_000)
def test_feast_reads_the_values_of_get_also_for_unknown_null_and_composite_keys(servers, kafka, events):
    featuregrid("produce", "payments", "--brokers", kafka.address, "--create", 4, "--count", events)
    node = servers.node("--definitions", FRAUD, "--brokers", kafka.address).ready()
    result = peer(
        "feast", "--path", f"http://{node.feast}", "--users", 50, "--featuregrid", PROGRAM, "--address", node.address
    )[-1]
    assert result["compared"] > 0 and (result["differing"], result["odd_keys"]) == (0, "as expected")
    assert node.stop() == 0


@pytest.mark.parametrize("version", ["0.64", "0.69"])
def test_plugin_reads_all_kinds_of_views_in_one_call(version):
    result = peer("python", "feast", "--feast", version)[-1]
    assert (result["differing"], result["calls_per_request"]) == (0, 1)


def test_import_translates_stream_feature_views_and_names_the_refused_one():
    result = peer("python", "import")[-1]
    assert (result["differing"], len(result["refused"]), result["exit"]) == (0, 1, 1)
