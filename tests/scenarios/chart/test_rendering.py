"""The Helm chart and its alerts, without a cluster."""

import pytest

from servers import ROOT, peer, run

pytestmark = pytest.mark.quick


@pytest.fixture(scope="module")
def chart():
    """The counts of tests/servers/peers/chart.py, which fails if it finds a fault."""
    return peer("chart")[-1]


def test_examples_are_valid_and_impossible_values_are_refused(chart):
    assert chart["rendered"] >= 12 and chart["refused"] >= 8 and chart["wrong"] == 0


def test_network_policy_admits_the_jobs_of_the_release(chart):
    assert chart["jobs_admitted"] == 3


def test_every_alert_is_valid_and_fires(chart):
    run("promtool", "check", "rules", ROOT / "chart/files/alerts.yaml")
    assert chart["alerts"] == chart["fired_in_test"] > 0
